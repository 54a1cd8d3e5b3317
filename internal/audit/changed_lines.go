package audit

import (
	"context"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/verdict/finding"
)

// addLines gives an event the lines that it has changed, as a unified diff, and says in Act what it has changed.
func (e *Event) addLines(changes []*trial.Change) {
	var diff strings.Builder
	var details []string
	for _, c := range changes {
		if c.Revision != e.Revision {
			continue
		}
		details = append(details, e.detailsOf(c)...)
		for _, x := range c.Objects { // they lead back
			diff.WriteString(restore.DiffObject(x.Object().Stream, x.To, x.From))
			if x.To == nil && x.Object().Stream == e.Stream {
				e.act = finding.Text(finding.Act{Kind: finding.Added, Object: finding.ActOf("", e.Stream).Object})
			}
		}
		if c.Pod != nil {
			diff.WriteString(restore.DiffFields(endpointStreams+c.Pod.Ref.String(), c.Pod.Before, c.Pod.After))
		}
		if c.Node != nil {
			diff.WriteString(restore.DiffFields("node/"+c.Node.Name, c.Node.Before, c.Node.After))
		}
		if c.Settings != nil {
			diff.WriteString(restore.DiffFields("cluster/policy", c.Settings.Before, c.Settings.After))
		}
	}
	e.Diff = diff.String()
	e.setAct(details)
}

// addFlipLines is [Event.addLines] for the event of an answer's flip, unless that states a fact.
func (a *Auditor) addFlipLines(ctx context.Context, w *Why, view fsm.View, in *inquiry) error {
	e := w.FlipEvent
	if w.Diagnosis != nil {
		for _, cause := range w.Diagnosis.Causes {
			if cause.Revision == e.Revision {
				e.Diff, e.Act = cause.Diff, cause.Act
				return nil
			}
		}
	}
	if !e.Kept || (!changesObject(e.Kind) && !changesNode(e.Kind)) {
		return nil
	}
	d, err := a.newDiagnoser(ctx, w.Query, view, w.Flip, in)
	if err != nil {
		return err
	}
	e.addLines(d.read(e.Revision-1, e.Revision))
	return d.err
}
