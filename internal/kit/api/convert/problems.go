package convert

import (
	"slices"
	"strings"
	"unicode"
)

const (
	maxProblems     = 32
	maxProblemBytes = 512
)

// Problems limits the length of problems that another node reports, and removes control characters, which
// could affect the reader's terminal.
func Problems(problems []string) []string {
	out := slices.Clone(problems[:min(len(problems), maxProblems)])
	for i, p := range out {
		p = strings.ToValidUTF8(p[:min(len(p), maxProblemBytes)], "")
		out[i] = strings.Map(func(r rune) rune {
			if unicode.IsPrint(r) {
				return r
			}
			return ' '
		}, p)
	}
	return out
}
