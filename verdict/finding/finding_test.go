package finding

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/api/findingpb"
	"github.com/varve-net/varve/log"
)

var update = flag.Bool("update", false, "rewrite the golden file")

// message has each field.
func message(kind string) *findingpb.Finding {
	return &findingpb.Finding{
		Kind: kind, Client: "shop/web", Server: "shop/db-0", Subject: "shop/db-0", Service: "shop/db", Name: "example.com", Direction: "ingress",
		Denying: []string{"np/shop/db"}, Allowing: []string{"np/shop/open ingress[0]"}, Nodes: []string{"n1", "n2"}, Port: "80/TCP",
		TargetPort: "8080/TCP", Wanted: []string{"WANTED"}, Found: []string{"FOUND"}, Revisions: []uint64{4, 7}, Author: "anna",
		TimeUnixNs: 1_000_123_456, UntilUnixNs: 2_000_000_000, Count: 2, Total: 3, Reason: "policy", Detail: "DETAIL", Command: "COMMAND",
		Because: []*findingpb.Finding{{Kind: string(ByOtherwise), Reason: "BECAUSE"}},
	}
}

func full[K ~string](kind K) Finding { return decode(message(string(kind))) }

// A type that Decode does not know would lose its sentence in a team's filter.
func TestEachTypeCrossesTheAPI(t *testing.T) {
	known := map[string]bool{"Opaque": true}
	for word := range prototypes {
		f := full(word)
		known[reflect.TypeOf(f).Name()] = true
		if again := decode(Message(f)); KindOf(f) != word || !reflect.DeepEqual(f, again) {
			t.Errorf("%s: %+v comes back as %+v", word, f, again)
		}
	}
	files, _ := filepath.Glob("*.go") // the pattern is valid
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`func \(\w+ (\w+)\) say\(`).FindAllStringSubmatch(string(source), -1) {
			if !known[m[1]] {
				t.Errorf("%s: %s is not registered", file, m[1])
			}
		}
	}
}

func TestAGapOfAnotherReleaseCounts(t *testing.T) {
	doubts := []*findingpb.Finding{{Kind: "later", Part: "caveat", Text: "Something is missing.", Brief: true}}
	r := DecodeReport(doubts, doubts)
	want := []Line{{Text: "INCOMPLETE: something is missing", Part: Caveat}}
	if got := r.Lines(Layout{Clock: UTC}); r.ExitCode() != ExitUndecided || !slices.Equal(got, want) {
		t.Errorf("exit code %d, %v", r.ExitCode(), got)
	}
}

func TestGoldenSentences(t *testing.T) {
	var got strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(prototypes)) {
		text := Text(full(kind))
		if text == "" || strings.Contains(text, "%!") {
			t.Errorf("%s: %q", kind, text)
		}
		fmt.Fprintf(&got, "%s: %s\n", kind, text)
	}
	const golden = "testdata/sentences.txt"
	if *update {
		if err := os.WriteFile(golden, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if diff := cmp.Diff(string(want), got.String()); diff != "" || err != nil {
		t.Errorf("run with -update, and read what changes: %v\n%s", err, diff)
	}
}

func TestASentenceWithoutSomeFields(t *testing.T) {
	for want, f := range map[string]Finding{
		"Service a/b has no port 80/TCP.":                NoPort{Service: "a/b", Port: "80/TCP"},
		"Cause: somebody did it (revisions 4 to 6).":     Change{Kind: Caused, Act: "did it", Revisions: []log.Revision{4, 5, 6}},
		"Cause: somebody did %s (revisions 4, 5 and 7).": Change{Kind: Caused, Act: "did %s", Revisions: []log.Revision{4, 5, 7}},
		"denied at revision 3: a/b -> [fd00::1]:53/udp": Outcome{
			Kind: AtState, Word: "denied", Revision: 3, Client: "a/b", Server: "fd00::1", Port: "53/udp",
		},
		"From a later release.": decode(&findingpb.Finding{Kind: "later", Text: "From a later release."}),
		"":                      Wants{Kind: WantsLabel, Direction: "ingress", Relation: "with", Policy: "np/a/b"},
	} {
		if got := Text(f); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOneRemedy(t *testing.T) {
	undo := func(effect string) Finding { return Undo{Kind: UndoOne, Command: "undo", Because: Of(full(effect))} }
	allow, newer := full("allow"), full(AssumesNewer)
	for _, c := range []struct {
		all  []Finding
		want []string
	}{
		{Of(allow, undo("opens"), newer), []string{"undo", "assumes-newer"}},
		{Of(undo("closes"), allow), []string{"undo"}},
		{Of(undo("also-undoes"), allow, newer), []string{"allow"}},
		{Of(undo("also-undoes")), []string{"undo"}},
		{[]Finding{NeverWorked, undo("opens"), allow}, []string{"allow", "never-worked"}},
		{[]Finding{LookupStays, undo("opens"), allow}, []string{"allow"}},
	} {
		var got []string
		for _, f := range Brief(c.all) {
			got = append(got, KindOf(f))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

// Whatever is found, the answer fits, begins with its first line, and never cuts a command.
func TestTheShortAnswerFits(t *testing.T) {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(prototypes)) {
		if part := PartOf(full(name)); part != fragment && part != Headline {
			names = append(names, name)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		words := rapid.StringMatching(`([a-zä\x1b]{1,150} ){0,4}[a-z]`)
		all := Of(full(Since))
		for _, kind := range rapid.SliceOfN(rapid.SampledFrom(names), 0, 30).Draw(t, "kinds") {
			f := message(kind)
			f.Detail = words.Draw(t, "detail")
			f.Command = "run " + strings.Repeat("x", rapid.IntRange(1, 130).Draw(t, "command")) + " END"
			f.Block = strings.Repeat("line\n", rapid.IntRange(0, 20).Draw(t, "block")) + "EOF"
			all = append(all, decode(f))
		}
		lines := NewReport(all...).Lines(Layout{Clock: UTC})
		count := map[bool]int{}
		for _, l := range lines {
			count[l.InBlock]++
			isCut := l.Part == Remedy && strings.Contains(l.Text, "run x") && !strings.Contains(l.Text, " END")
			if utf8.RuneCountInString(l.Text) > MaxColumns || strings.Contains(l.Text, "\x1b") || isCut {
				t.Errorf("%q", l.Text)
			}
		}
		if count[false] > MaxLines || count[true] > MaxLines || lines[0].Part != Headline {
			t.Errorf("%v", lines)
		}
	})
}
