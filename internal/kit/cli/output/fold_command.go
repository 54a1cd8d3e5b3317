package output

import "strings"

// addCommand breaks a command so that a shell still reads the same words. A comment gets lines of its own.
func (f *folder) addCommand(command string) {
	line := splitShell(command)
	indent := min(f.column, f.width/2)
	f.addArguments(line.words, indent+hangingIndent)
	for comment := range strings.Lines(f.foldComment(line.comment, indent)) {
		f.breakTo(indent)
		f.add("# " + strings.TrimSpace(comment))
	}
}

func (f *folder) foldComment(comment string, indent int) string {
	inner := folder{width: f.width - indent - len("# ")}
	inner.addProse(strings.TrimSpace(comment))
	return inner.out.String()
}

// addQuotedCommand breaks a command in backquotes.
func (f *folder) addQuotedCommand(command string) {
	line := splitShell(command)
	if line.quote != 0 || line.comment != "" { // it is no command
		line.words = strings.Fields(command)
	}
	f.addArguments(line.words, f.indent+hangingIndent)
}

func (f *folder) addArguments(words []string, indent int) {
	for i, word := range words {
		end := continuation
		if i == len(words)-1 {
			end = ""
		}
		switch {
		case i == 0:
		case word == `\` || f.fits(" "+keptTogether(words[i:], f.width-indent)+end):
			f.add(" ")
		default:
			f.add(continuation)
			f.breakTo(max(0, min(indent, f.width-columns(word+end))))
		}
		f.addArgument(word, end)
	}
}

// keptTogether returns the first word. If that is a flag, it also returns its value, provided that both fit into room.
func keptTogether(words []string, room int) string {
	if len(words) < 2 || !strings.HasPrefix(words[0], "-") || strings.HasPrefix(words[1], "-") {
		return words[0]
	}
	pair := words[0] + " " + words[1]
	if columns(pair+continuation) > room {
		return words[0]
	}
	return pair
}

// addArgument breaks a word that is longer than a line, unless it has quotes. end is what must fit behind it.
func (f *folder) addArgument(word, end string) {
	if f.fits(word+end) || strings.ContainsAny(word, `'"\`) {
		f.add(word)
		return
	}
	for _, c := range character.FindAllString(word, -1) {
		if !f.fits(c + continuation) {
			f.add(`\`)
			f.breakTo(0) // an indent would end the word
		}
		f.add(c)
	}
}
