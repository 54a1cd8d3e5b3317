package owners

import (
	"errors"
	"net/netip"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/l2/placement"
)

// PlanSpread returns the moves that would spread the addresses evenly. Only the leader knows which nodes are well.
func (o *Owners) PlanSpread() (*varvev1.PlanSpreadResponse, error) {
	t, out := o.term.Load(), &varvev1.PlanSpreadResponse{Reason: placement.ReasonSpread}
	if !placement.InUse(o.cfg.Log.View()) {
		return out, nil
	}
	notYet := errors.New("the leader does not know the state of the nodes yet; try again in a few seconds")
	if t == nil {
		return nil, notYet
	}
	nodes, ready := map[string]placement.Node{}, true
	t.mu.Lock()
	addresses := t.addresses
	for name, w := range t.watches {
		nodes[name] = w.Node // also if its last answer is late
		ready = ready && w.awaited() <= 0
	}
	t.mu.Unlock()
	if !ready {
		return nil, notYet
	}
	from := map[netip.Addr]string{}
	for _, a := range addresses {
		from[a.Addr], out.StreamRevision = a.Node, max(out.StreamRevision, uint64(a.Revision))
	}
	for _, m := range placement.Spread(addresses, nodes) {
		if m.Cause == placement.CauseBalance { // the leader makes the others by itself
			out.Moves = append(out.Moves, &varvev1.SpreadMove{Address: m.Addr.String(), From: from[m.Addr], To: m.Node})
		}
	}
	return out, nil
}
