package docs

import (
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

// goRun matches a command `go run` and its output.
var goRun = regexp.MustCompile("(?m)^\\$ go run .*\n(?:[^$`].*\n)*")

// The Go programs in the manual of the last release compile with today's packages, and print the same at today's agent.
func TestGoProgramsOfTheLastRelease(t *testing.T) {
	t.Parallel()
	release := t.TempDir()
	if err := testbin.ExtractCommit("", version.LastRelease(), release); err != nil {
		t.Fatal(err)
	}
	for name, steps := range map[string]map[string]func(*stage){"go-client.md": goClientSteps, "stream-protocol.md": auditorSteps} {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			s.release = release
			page := testbin.ReleaseFile(t, version.LastRelease(), "docs/log/"+name)
			want := goRun.FindAllString(normal(page), -1)
			if len(want) == 0 {
				t.Fatal("the page runs no Go program")
			}
			got := goRun.FindAllString(normal(s.play(page, steps)), -1)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("-manual +today:\n%s", diff)
			}
		})
	}
}
