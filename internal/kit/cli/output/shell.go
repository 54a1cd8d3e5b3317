package output

import "regexp"

// hereDocument matches the end of a command whose input follows, and captures the word that ends the input.
var hereDocument = regexp.MustCompile(`<<-? ?['"]?(\w+)['"]?$`)

// shellLine is a line of a command, split as a shell does it.
type shellLine struct {
	words   []string // with their quotes
	comment string   // without "#"
	quote   byte     // the quote that is open at the end, or 0
}

func splitShell(line string) (s shellLine) {
	start := 0
	endWord := func(end int) {
		if end > start {
			s.words = append(s.words, line[start:end])
		}
		start = end + 1
	}
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\' && s.quote != '\'':
			i++
		case c == s.quote:
			s.quote = 0
		case s.quote != 0:
		case c == '\'' || c == '"':
			s.quote = c
		case c == ' ':
			endWord(i)
		case c == '#' && i == start:
			s.comment = line[i+1:]
			return s
		}
	}
	endWord(len(line))
	return s
}
