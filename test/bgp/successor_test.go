package bgp

import (
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// late makes a change that the agent of a node sees some time after the others.
func (w *week) late(n int, change func()) {
	w.Must(w.node(n).Pause(true))
	resumed := make(chan error, 1)
	time.AfterFunc(500*time.Millisecond, func() { resumed <- w.node(n).Pause(false) })
	change()
	w.Must(<-resumed)
}

// In each step, a node that did not announce a VIP takes the place of the only one that did.
func TestRoutersKeepARouteWhileAVIPMoves(t *testing.T) {
	w := newWeek(t)
	w.targets = slices.DeleteFunc(w.targets, func(x target) bool { return x.router == nil })
	w.run(event{do: func(w *week) { w.label(fitness.LabelExclude, 1) }, cluster: "1", local: "1"}, false)
	for _, e := range []event{
		{name: "the first worker joins", cluster: "2", local: "1", do: func(w *week) { w.join(2) }},
		{name: "a rolling update", cluster: "2", local: "2", do: func(w *week) {
			w.late(2, func() { w.setBackend(2, true); w.setBackend(1, false) })
		}},
		{name: "the worker is excluded instead", cluster: "1", local: "2", do: func(w *week) {
			w.label(fitness.LabelExclude, 2)
			w.label("plain", 1)
		}},
		{name: "a node hands over", cluster: "2", local: "2", do: func(w *week) {
			w.untilDone(w.node(1), "node", "hand-over")
			sent, err := speakerlink.NewClient(speakerlink.FolderOf(w.node(1).Socket())).Sent(w.Context())
			if w.Must(err); len(sent) > 0 {
				w.Errorf("after the hand-over, the speaker sends %v", sent)
			}
		}},
	} {
		t.Run(e.name, func(t *testing.T) {
			defer func() { w.TB = w.keep }()
			w.TB = t
			w.run(e, true)
		})
	}
}
