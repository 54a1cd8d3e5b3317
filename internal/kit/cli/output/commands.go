package output

import (
	"regexp"
	"slices"
	"strings"
)

// Commands finds the command lines in texts for people, and writes them as the user must type them.
type Commands struct {
	// Names are the words that follow "varve" in a command. They tell a command from a sentence about varve.
	Names []string
	// Program replaces "varve" in commands, unless it is empty.
	Program string
	// Fixed are the names of commands that Program cannot run.
	Fixed []string
}

// beforeCommand matches what stands before a command in a message. It has no double quote, which surrounds users' own texts.
const beforeCommand = "(?:^ *|[`'(]|[:;|&$] +|  |\x1b\\[[0-9;]*m)"

var (
	varveInMessage = regexp.MustCompile(beforeCommand + `(varve) ([a-z-]+)`)
	varveInHelp    = regexp.MustCompile(`(?m)(?:` + beforeCommand + `|")(varve)[ \n]([a-z-]+)`)
	// commandStart matches the first two words of what may be a command that goes on to the end of its line.
	commandStart = regexp.MustCompile("(?:^ *|[:$] +|  )(?:\x1b\\[[0-9;]*m)?((?:[A-Z_]+=\\S* )*(?:\\S*/)?(" + programs + ") ([^ ]+))")
)

// programs are those whose commands varve prints.
const programs = "varve|kubectl|helm|sudo|ssh|echo|sed|git|ip|tc|nft|ip6?tables[a-z-]*|ipset|rm|sysctl|systemctl|modprobe|mount|nsenter"

// Rename returns a message whose commands begin with c.Program.
func (c Commands) Rename(text string) string { return c.rename(varveInMessage, text) }

// RenameInHelp is Rename for a help text.
func (c Commands) RenameInHelp(text string) string { return c.rename(varveInHelp, text) }

func (c Commands) rename(command *regexp.Regexp, text string) string {
	if c.Program == "" {
		return text
	}
	for _, at := range slices.Backward(command.FindAllStringSubmatchIndex(text, -1)) {
		name := text[at[4]:at[5]]
		if slices.Contains(c.Names, name) && !slices.Contains(c.Fixed, name) {
			text = text[:at[2]] + c.Program + text[at[3]:]
		}
	}
	return text
}

// find returns the index of a command that ends a line, or -1.
func (c Commands) find(line string) int {
	for _, at := range commandStart.FindAllStringSubmatchIndex(line, -1) {
		program, argument := line[at[4]:at[5]], line[at[6]:at[7]]
		isSentence := program == "varve" && !slices.Contains(c.Names, argument) && !strings.HasPrefix(argument, "-")
		inBackquotes := strings.Count(line[:at[2]], "`")%2 == 1
		if !isSentence && !inBackquotes {
			return at[2]
		}
	}
	return -1
}
