package dns

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
)

func askedBy(endpoint uint32, number int) *relay.Exchange {
	e := exchange(fmt.Sprintf("n%d.", number))
	e.Ruling = &relay.Ruling{Endpoint: endpoint, Namespace: "default", Name: fmt.Sprintf("pod-%d", endpoint)}
	return e
}

// asked returns the names that each endpoint looked up, in the log's order.
func (l *Log) asked(t *testing.T) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	p, err := l.Read(time.Time{}, func(e *Entry) error {
		all[e.Endpoint] = append(all[e.Endpoint], e.Name)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	return all
}

// TestGreedyKeepsNobodyOutOfTheLog checks that a container with endless questions displaces only its own
// entries in the log.
func TestGreedyKeepsNobodyOutOfTheLog(t *testing.T) {
	dir := t.TempDir()
	const max, quiet, each, greedy = 64 << 10, 5, 8, 7
	l, err := OpenLog(dir, max)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	exceeded := map[string]uint64{}
	l.exceeded = func(endpoint string, entries uint64) { exceeded[endpoint] += entries }
	var want []string
	for i := range each {
		for pod := range quiet {
			l.add(askedBy(uint32(pod), i))
		}
		l.write()
		want = append(want, fmt.Sprintf("n%d.", i))
	}
	const n = 5000
	for i := range n {
		l.add(askedBy(greedy, i))
		if i%10 == 9 {
			l.write()
		}
	}
	all := l.asked(t)
	for pod := range quiet {
		if got := all[fmt.Sprintf("default/pod-%d", pod)]; !slices.Equal(got, want) {
			t.Errorf("pod-%d has %q in the log, want %q", pod, got, want)
		}
	}
	own := all[fmt.Sprintf("default/pod-%d", greedy)]
	if len(own) < 20 || own[len(own)-1] != fmt.Sprintf("n%d.", n-1) {
		t.Errorf("%d entries of who asked most; the last is not the newest", len(own))
	}
	if !slices.IsSortedFunc(own, func(a, b string) int { return len(a) - len(b) }) {
		t.Error("entries are not in their order")
	}
	if len(exceeded) != 1 || exceeded[fmt.Sprintf("default/pod-%d", greedy)] == 0 {
		t.Errorf("named are %v", exceeded)
	}
	size := int64(0)
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		info, err := os.Stat(f)
		if err != nil {
			t.Fatal(err)
		}
		size += info.Size()
	}
	if size > max {
		t.Errorf("%d bytes in %d files, the most is %d", size, len(files), max)
	}
}

// TestGreedyKeepsNobodyWaiting checks that one container cannot fill the whole buffer while the disk hangs.
func TestGreedyKeepsNobodyWaiting(t *testing.T) {
	l, err := OpenLog(t.TempDir(), 64<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	long := askedBy(1, 0)
	long.Name = []byte(strings.Repeat("a", 4096))
	for range 2 * maxWaiting / 4096 {
		l.add(long)
	}
	l.add(askedBy(2, 7))
	l.write()
	if got := l.asked(t)["default/pod-2"]; !slices.Equal(got, []string{"n7."}) {
		t.Errorf("the other container has %q in the log", got)
	}
}

// TestRotationAfterACrash checks that after a crash at any point of a rotation no entry is lost or repeated.
func TestRotationAfterACrash(t *testing.T) {
	for _, tt := range []struct {
		name  string
		files map[string]string
		want  string
	}{
		{"while the next file was written", map[string]string{oldFile: "a", logFile: "b", nextFile: "a"}, "ab"},
		{"before the next file got its place", map[string]string{oldFile: "b", nextFile: "ab"}, "ab"},
		{"before there was a new file", map[string]string{oldFile: "ab"}, "ab"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, entries := range tt.files {
				var lines []byte
				for _, c := range entries {
					lines = appendEntry(lines, exchange(string(c)))
				}
				if err := os.WriteFile(filepath.Join(dir, name), lines, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			l, err := OpenLog(dir, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			if got := strings.Join(l.asked(t)["default/pod"], ""); got != tt.want {
				t.Errorf("entries %q, want %q", got, tt.want)
			}
			if _, err := os.Stat(filepath.Join(dir, nextFile)); err == nil {
				t.Error(nextFile, "is still there")
			}
		})
	}
}
