package finding

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

var update = flag.Bool("update", false, "rewrite the golden file")

// full has each field.
func full(kind string) *Finding {
	return &Finding{
		Kind: kind, Client: "shop/web", Server: "shop/db-0", Subject: "shop/db-0", Service: "shop/db", Name: "example.com", Direction: "ingress",
		Denying: []string{"np/shop/db"}, Allowing: []string{"np/shop/open ingress[0]"}, Nodes: []string{"n1", "n2"}, Port: "80/TCP",
		TargetPort: "8080/TCP", Wanted: []string{"WANTED"}, Found: []string{"FOUND"}, Revisions: []uint64{4, 7}, Author: "anna",
		TimeUnixNs: 1_000_123_456, Count: 2, Total: 3, Reason: "policy", Detail: "DETAIL", Command: "COMMAND",
		Because: Of(&Finding{Kind: ByOtherwise, Reason: "BECAUSE"}),
	}
}

func TestGoldenSentences(t *testing.T) {
	var got strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		text := Text(full(kind))
		if text == "" || strings.ContainsAny(strings.ReplaceAll(text, "[0]", ""), "{}[]|") {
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
	for want, f := range map[string]*Finding{
		"Service a/b has no port 80/TCP.":                      {Kind: NoPort, Service: "a/b", Port: "80/TCP"},
		"Cause: somebody did it (revisions 4 to 6).":           {Kind: Caused, Detail: "did it", Revisions: []uint64{4, 5, 6}},
		"Cause: somebody did {it} [x] (revisions 4, 5 and 7).": {Kind: Caused, Detail: "did {it} [x]", Revisions: []uint64{4, 5, 7}},
		"denied at revision 3: a/b -> [fd00::1]:53/udp": {
			Kind: AtState, Reason: "denied", Revisions: []uint64{3}, Client: "a/b", Server: "fd00::1", Port: "53/udp",
		},
		"From a later release.": {Kind: "later", Text: "From a later release."},
		"":                      {Kind: WantsLabel, Direction: "ingress", Reason: "with", Denying: []string{"np/a/b"}},
	} {
		if got := Text(f); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOneRemedy(t *testing.T) {
	undo := func(effect string) *Finding { return &Finding{Kind: Undo, Command: "undo", Because: Of(full(effect))} }
	for _, c := range []struct {
		all  []*Finding
		want []string
	}{
		{Of(full(Allow), undo(Opens), full(AssumesNewer)), []string{Undo, AssumesNewer}},
		{Of(undo(Closes), full(Allow)), []string{Undo}},
		{Of(undo(AlsoUndoes), full(Allow), full(AssumesNewer)), []string{Allow}},
		{Of(undo(AlsoUndoes)), []string{Undo}},
		{Of(full(NeverWorked), undo(Opens), full(Allow)), []string{Allow, NeverWorked}},
		{Of(full(LookupStays), undo(Opens), full(Allow)), []string{Allow}},
	} {
		var got []string
		for _, f := range Brief(Rank(c.all)) {
			got = append(got, f.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

// Whatever is found, the answer fits, begins with its first line, and never cuts a command.
func TestTheShortAnswerFits(t *testing.T) {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		if part := kinds[name].part; part != fragment && part != Headline {
			names = append(names, name)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		words := rapid.StringMatching(`([a-zä\x1b]{1,150} ){0,4}[a-z]`)
		all := Of(full(Since))
		for _, kind := range rapid.SliceOfN(rapid.SampledFrom(names), 0, 30).Draw(t, "kinds") {
			f := full(kind)
			f.Detail = words.Draw(t, "detail")
			f.Command = "run " + strings.Repeat("x", rapid.IntRange(1, 130).Draw(t, "command")) + " END"
			f.Block = strings.Repeat("line\n", rapid.IntRange(0, 20).Draw(t, "block")) + "EOF"
			if kinds[kind].part == Remedy && kind != Allow && kind != UndoMany {
				f.Block = ""
			}
			all = append(all, f)
		}
		lines := Lines(Rank(all), UTC)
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
