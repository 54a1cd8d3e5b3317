package flows

import (
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	// holdFor is how long, by the times of the record, a flow waits for the volume of its connections.
	holdFor = int64(time.Minute)
	// maxHeld limits the memory of the flows that wait. Beyond it they wait less long.
	maxHeld = 20_000
)

// heldFlows delays flows, so that later rows can add their volume and their stalls to them. It keeps the order.
type heldFlows struct {
	queue  []heldFlow
	newest map[Key]*varvev1.Flow
}

// heldFlow is a flow, or else a gap.
type heldFlow struct {
	atNS int64
	flow *varvev1.Flow
	key  *Key // nil: nothing can be added to it
	gap  *Gap
}

// hold appends the message for a row. A row that sums up different keys has no transfer that belongs to it alone.
func (h *heldFlows) hold(f *Flow, told *varvev1.Flow) {
	held := heldFlow{atNS: f.FirstNS, flow: told}
	if f.Count > 0 && f.Verdict != Dropped && f.Spread.Varies == 0 {
		if h.newest == nil {
			h.newest = map[Key]*varvev1.Flow{}
		}
		held.key = new(f.Key)
		h.newest[f.Key] = told
	}
	h.queue = append(h.queue, held)
}

// absorb adds a late row to the newest flow with its key. It returns false if none waits.
func (h *heldFlows) absorb(late *Flow) bool {
	told := h.newest[late.Key]
	if told == nil || late.Spread.Varies != 0 {
		return false
	}
	addTransfer(told, late)
	return true
}

// release passes on all that has waited long enough at a time.
func (h *heldFlows) release(nowNS int64, to func(heldFlow) error) error {
	for len(h.queue) > 0 && (h.queue[0].atNS < nowNS-holdFor || len(h.queue) > maxHeld) {
		first := h.queue[0]
		h.queue[0] = heldFlow{}
		h.queue = h.queue[1:]
		if first.key != nil && h.newest[*first.key] == first.flow {
			delete(h.newest, *first.key)
		}
		if err := to(first); err != nil {
			return err
		}
	}
	return nil
}
