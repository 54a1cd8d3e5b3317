//go:build linux

package demo

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// The story must run what it prints, and trust only packets: here the restore succeeds, but does nothing.
func TestStoryRunsAndChecksItsCommands(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	self := script(t, `echo "varve $*" >>"$0.calls"; [ "$2" = restore ] || exec '`+binary+`' "$@"`)
	config := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", config)
	var out strings.Builder
	s, err := newRun(Options{Out: &out, Self: self})
	if err != nil {
		t.Fatal(err)
	}
	code := s.close(s.showStory(t.Context()))
	defer os.Remove(s.savedLog)
	want := []string{"frontend → Service db; should be dropped, but was answered; the datapath reported nothing"}
	if diff := cmp.Diff(want, s.failed()); diff != "" || code != exitFailed {
		t.Fatalf("exit code %d, failures (-want +got):\n%s\n%s", code, diff, &out)
	}

	calls, err := os.ReadFile(self + ".calls")
	if err != nil {
		t.Fatal(err)
	}
	printed := regexp.MustCompile(`(?m)^ +\$ (.*?)( 2>>\S+)?( &)?$`).FindAllStringSubmatch(out.String(), -1)
	if len(printed) == 0 {
		t.Errorf("the story has no commands:\n%s", &out)
	}
	for _, command := range printed {
		if !strings.Contains(string(calls), command[1]+"\n") {
			t.Errorf("%q was printed, but only these ran:\n%s", command[1], calls)
		}
	}
	if files, err := os.ReadDir(config); err != nil || len(files) > 0 {
		t.Errorf("the user's configuration has got %v, error %v", files, err)
	}
}

func TestExcerptMarksEachGap(t *testing.T) {
	got := excerpt("a\nkeep 1\nkeep 2\nb\n\nc\nalso\nd keep\n", "keep", "also")
	if diff := cmp.Diff("...\nkeep 1\nkeep 2\n...\nalso\n...\n", got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
