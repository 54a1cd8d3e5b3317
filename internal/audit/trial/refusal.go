package trial

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// partBytes keeps each event of a rehearsed revert far below the log's limit.
const partBytes = 64 << 10

// Refusal returns why the log would refuse to revert some changes, the newest first; "" if it would not. A State only
// folds, so it does not notice that somebody else has a service's address or node port by now.
func Refusal(whole fsm.View, changes []*Change) (string, error) {
	byStream := map[string]restore.Change{}
	for _, c := range changes {
		for _, x := range c.Objects {
			o := x.Object()
			byStream[o.Stream] = restore.Change{From: whole.Object(o.Kind, o.Stream), To: x.To}
		}
	}
	all := slices.DeleteFunc(slices.Collect(maps.Values(byStream)), func(x restore.Change) bool { return restore.Same(x.From, x.To) })
	if !slices.ContainsFunc(all, func(x restore.Change) bool { return x.To.GetService() != nil }) {
		return "", nil
	}
	state := fsm.Resume(whole)
	for _, e := range fsm.ObjectEvents(restore.NewPlan(whole, all, restore.Options{}).Event("trial", whole), partBytes) {
		event, err := encode(whole, eventpb.Role_ROLE_RESTORER, "", e)
		if err != nil {
			return "", err
		}
		_, result, err := state.Apply(event)
		if err != nil || result.Outcome != log.OutcomeApplied {
			return result.Reason, err
		}
	}
	return "", nil
}
