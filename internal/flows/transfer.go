package flows

import "github.com/varve-net/varve/bpf/abi"

// A transfer is a late row that has only volume or stalls. Its time is that at which they were counted.

func (f *Flow) isTransfer() bool {
	r := &f.Replies
	return f.isLate() && r.Answered.Count+r.Refused.Count+r.Unanswered.Count == 0
}

// hasTransfer reports whether a row of any kind has volume or stalls.
func (f *Flow) hasTransfer() bool { return f.Volume.Known() || f.Replies.Stalled.Count > 0 }

// events returns how many events a record lacks without this row.
func (f *Flow) events() uint64 {
	if f.Count == 0 && f.hasTransfer() {
		return 1
	}
	return f.Count
}

// Split returns a row without its volume and its stalls, and a transfer with them. Either may be nil, or f itself.
func (f *Flow) Split() (rest, transfer *Flow) {
	if !f.hasTransfer() {
		return f, nil
	}
	if f.isTransfer() {
		return nil, f
	}
	rest, transfer = new(*f), new(*f)
	rest.Volume, rest.Replies.Stalled = Volume{}, Tally{}
	transfer.Count, transfer.LatencyNS = 0, 0
	transfer.Replies = Replies{Stalled: f.Replies.Stalled, AtServer: f.Replies.AtServer}
	return rest, transfer
}

// Summand returns what a sum over all nodes takes of a row: its stalls, and its volume unless that is counted elsewhere.
func (f *Flow) Summand() (v Volume, stalled Tally) {
	if !f.CountedElsewhere() {
		v = f.Volume
	}
	return v, f.Replies.Stalled
}

// CountedElsewhere reports whether a sum must leave out the volume of a row, because the other end of its connections has it too.
// It counts at a pod rather than at a host firewall, and at the client of two pods.
//
// Stalls count at each end: often only the node of the sender sees that it sends again.
func (f *Flow) CountedElsewhere() bool {
	fromPod, toPod := f.SrcName != "", f.DstName != ""
	if f.Direction == abi.Egress {
		return !fromPod && toPod
	}
	return f.Replies.AtServer || (fromPod && !toPod)
}
