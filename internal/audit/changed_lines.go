package audit

import (
	"context"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// addLines gives an event the lines that it has changed, as a unified diff, and says if it has added its object.
func (e *Event) addLines(changes []*trial.Change) {
	var diff strings.Builder
	for _, c := range changes {
		if c.Revision != e.Revision {
			continue
		}
		for _, x := range c.Objects { // they lead back
			diff.WriteString(restore.DiffObject(x.Object().Stream, x.To, x.From))
			if x.To == nil && x.Object().Stream == e.Stream {
				act := finding.ActOf(e.Kind.String(), e.Stream)
				act.Kind = finding.Added
				e.Act = finding.Text(act)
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
	changesPod := e.Kind == log.KindEndpointUpdated || e.Kind == log.KindWorkloadSet
	relabels := changesPod || e.Kind == log.KindPolicyConfigured || changesNode(e.Kind)
	if !e.Kept || (!relabels && restore.WhyNot(e.Kind) != "") {
		return nil
	}
	d, err := a.newDiagnoser(ctx, w.Query, view, w.Flip, in)
	if err != nil {
		return err
	}
	d.read(e.Revision-1, e.Revision)
	e.addLines(d.changes)
	return d.err
}
