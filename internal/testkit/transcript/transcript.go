// Package transcript runs tests that read like documentation. A transcript is a file with paragraphs
// like this:
//
//	# Comments.
//	a command with arguments
//	more lines, which are its input
//	----
//	the expected answer, up to an empty line
package transcript

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Answer runs one command.
type Answer func(words []string, input string) string

// Run plays each file in testdata/transcripts with a new Answer from begin, and compares the answers.
// With update, it writes them into the file instead.
func Run(t *testing.T, update bool, begin func(*testing.T) Answer) {
	t.Helper()
	files, err := filepath.Glob("testdata/transcripts/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no transcripts", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := play(string(want), begin(t))
			if update {
				if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("%s (-want +got):\n%s", file, diff)
			}
		})
	}
}

// play runs all commands of a transcript, and returns it with the answers that they gave.
func play(script string, answer Answer) string {
	paragraphs := strings.Split(strings.TrimSpace(script), "\n\n")
	for i, p := range paragraphs {
		said, _, asks := strings.Cut(p, "\n----")
		if !asks {
			continue
		}
		command := said
		for strings.HasPrefix(command, "#") {
			_, command, _ = strings.Cut(command, "\n")
		}
		line, input, _ := strings.Cut(command, "\n")
		paragraphs[i] = said + "\n----\n" + answer(strings.Fields(line), input)
	}
	return strings.Join(paragraphs, "\n\n") + "\n"
}
