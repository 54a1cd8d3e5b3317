// Package migrate says what becomes of an installation of Cilium under varve: of its Helm values or its ConfigMap,
// and of its objects. It only computes. cilium.yaml has what it knows about Cilium's settings.
package migrate

import (
	"context"
	"fmt"
	"io/fs"
	"slices"

	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
)

// Verdict is what becomes of a setting or an object.
type Verdict string

// The verdicts. The last three need a decision of the user.
const (
	Carries Verdict = "carries" // it does the same under varve
	Tuning  Verdict = "tuning"  // it can go
	Lacks   Verdict = "lacks"   // varve does not do it, or only a part
	Invalid Verdict = "invalid" // Cilium would refuse it too
	Unknown Verdict = "unknown" // it is not checked
)

func (v Verdict) passes() bool { return v == Carries || v == Tuning }

// Line is the verdict on one setting or object.
type Line struct {
	Source  string  `json:"source"`
	Line    int     `json:"line,omitempty"`
	Subject string  `json:"subject,omitempty"`
	Verdict Verdict `json:"verdict"`
	Note    string  `json:"note,omitempty"`
}

// Report is the result of [Check].
type Report struct {
	// OK is true if everything carries over or can go.
	OK    bool   `json:"ok"`
	Lines []Line `json:"lines"`
	// PassedOver counts the objects that have nothing to do with the network, by their kinds.
	PassedOver map[string]int `json:"passedOver"`
	// Values are for varve's chart, which accepts them. They are nil if no settings of Cilium were found.
	Values map[string]any `json:"values"`
}

// Installation is what [Check] looks at.
type Installation struct {
	// Values are files of Cilium's values. Later ones win, as in Helm.
	Values []input.File
	// Manifests have objects. Cilium's ConfigMap, and objects that hold its values, count as settings.
	// Those of a live cluster have the name [Cluster].
	Manifests []input.File
	// Unread are lines about what could not be read.
	Unread []Line
	// Preview returns the outlook for an object in JSON, or nil if it has none for that kind.
	Preview func(manifest []byte, cluster string) *kubernetes.Outlook
}

// AddCluster adds what a live cluster has. The arguments are those of [kubernetes.Inventory].
func (in *Installation) AddCluster(ctx context.Context, kubeconfig, kubeContext string) error {
	found, err := kubernetes.Inventory(ctx, kubeconfig, kubeContext, Cluster)
	if err != nil {
		return err
	}
	in.Values = append(in.Values, found.Values...)
	in.Manifests = append(in.Manifests, found.Manifests...)
	for _, u := range found.Unread {
		in.Unread = append(in.Unread, Line{Source: Cluster, Subject: u.Subject, Verdict: Unknown, Note: u.Why})
	}
	return nil
}

// Check judges an installation. chartFiles is helm.Files. Problems of the input are lines of the report.
func Check(in Installation, chartFiles fs.FS) (*Report, error) {
	chart, err := loadChart(chartFiles)
	if err != nil {
		return nil, fmt.Errorf("varve's chart: %w", err)
	}
	known, err := loadKnowledge()
	if err != nil {
		return nil, fmt.Errorf("cilium.yaml: %w", err)
	}
	return in.check(chart, known), nil
}

func (in Installation) check(chart *chart, known *knowledge) *Report {
	s := &settings{
		chart:      chart,
		known:      known,
		given:      slices.ContainsFunc(in.Values, isPlain),
		configMaps: map[string][]placed{},
		installed:  map[string]placed{},
	}
	u := &usage{first: map[string]string{}, controllers: map[[2]string]string{}, podLabels: map[string]bool{}}
	u.proxies, u.vips = map[controller]bool{}, map[string]string{}
	var holders []placed
	complete := len(in.Unread) == 0
	in.eachObject(func(place Line, o input.Object) {
		switch {
		case holdsSettings(o):
			holders = append(holders, placed{place, o})
		case o.Kind == "ConfigMap":
			s.configMaps[o.Name] = append(s.configMaps[o.Name], placed{place, o})
		default:
			u.declare(o)
		}
	}, func(Line) { complete = false }) // the second pass reports broken files
	// The settings come first, since they change what objects mean.
	for _, f := range in.Values {
		s.readFile(f)
	}
	for _, h := range holders {
		s.readObject(h.Line, h.object)
	}
	r := &Report{Lines: []Line{}, PassedOver: map[string]int{}}
	t := s.translate()
	r.Lines = append(r.Lines, t.lines...)
	objects := objectCheck{report: r, translation: t, usage: u, packets: newPackets(t), preview: in.Preview}
	in.eachObject(objects.check, func(l Line) { r.Lines = append(r.Lines, l) })
	for i, usedBy := range t.usedBy {
		r.Lines[i] = u.settle(r.Lines[i], usedBy, complete)
	}
	r.Lines = withDifferences(r.Lines, objects.packets.compare())
	if u.needsEntity {
		r.Lines = append(r.Lines, u.entityLine(t))
	}
	r.Values = t.values()
	r.Lines, r.OK = append(r.Lines, in.Unread...), true
	for i, l := range r.Lines {
		r.OK = r.OK && l.Verdict.passes()
		if l.Source == Cluster {
			r.Lines[i].Line = 0
		}
	}
	return r
}

// Cluster is the source of lines about a live cluster.
const Cluster = "cluster"

// eachObject calls visit with the place of each object, and broken for each file that cannot be read to its end.
func (in Installation) eachObject(visit func(at Line, o input.Object), broken func(Line)) {
	for _, f := range in.Manifests {
		for o, err := range f.Objects() {
			if err != nil {
				broken(unreadable(f.Name, err))
			} else {
				visit(Line{Source: f.Name, Line: o.Line, Subject: nameOf(o)}, o)
			}
		}
	}
}

func unreadable(source string, err error) Line {
	e := *input.AsError(err)
	l := Line{Source: source, Line: e.Line, Verdict: Unknown}
	e.Source, e.Line = "", 0
	l.Note = e.Error()
	return l
}

func (l Line) with(verdict Verdict, note string) Line {
	l.Verdict, l.Note = verdict, note
	return l
}

// Place returns the source, with the line if there is one.
func (l Line) Place() string {
	if l.Line == 0 || l.Source == Cluster {
		return l.Source
	}
	return fmt.Sprintf("%s:%d", l.Source, l.Line)
}
