package metrics

import (
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/testkit/testpage"
)

func TestReferenceOfMetrics(t *testing.T) {
	k := newKit(t)
	k.attach()
	k.mustAppend(joined())
	k.mustAppend(pool("203.0.113.0/30"))
	k.mustAppend(certificate("old", time.Now().Add(time.Hour)))
	k.round(dataplane.Stats{}, nil)
	k.Bootstrapped("overall", time.Second)
	families, err := k.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	table := testpage.Header("name", "type", "labels", "meaning")
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), namespace+"_") {
			continue
		}
		var labels []string
		for _, l := range f.Metric[0].Label {
			labels = append(labels, l.GetName())
		}
		if !strings.HasSuffix(f.GetHelp(), ".") {
			t.Errorf("%s: its help is no sentence: %q", f.GetName(), f.GetHelp())
		}
		table += testpage.Row("`"+f.GetName()+"`", strings.ToLower(f.GetType().String()), strings.Join(labels, ", "), f.GetHelp())
	}
	testpage.Check(t, "../../../docs/reference/metrics.md", table)
}
