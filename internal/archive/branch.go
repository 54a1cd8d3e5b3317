package archive

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// rank orders the logs that a cluster has had. It follows from the log, so all leaders agree on it.
type rank struct {
	epoch    uint64
	rewindNS int64 // when the log last went back to an earlier revision; 0: never
}

func rankOf(view fsm.View) rank {
	r := rank{epoch: view.Recovery().Epoch}
	for rewind := range view.Rewinds() {
		r.rewindNS = max(r.rewindNS, rewind.TimeNS)
	}
	return r
}

func (r rank) compare(other rank) int {
	return cmp.Or(cmp.Compare(r.epoch, other.epoch), cmp.Compare(r.rewindNS, other.rewindNS))
}

// The names of branches sort by epoch.
const (
	epochFormat  = "%020d"
	branchFormat = epochFormat + "-%d-%d-%016x-%016x"
)

// branch is a folder with the records of one log, from the revision first on.
type branch struct {
	rank
	first      log.Revision
	id, parent uint64 // parent is 0 if the log continues no other branch
	// listedFrom is the revision before which the listing has left out objects; 0: it has all.
	listedFrom log.Revision
	// records and checkpoints are the objects that are not known to be damaged or incomplete.
	records, checkpoints []object
}

func (b *branch) name() string {
	return fmt.Sprintf(branchFormat, b.epoch, b.rewindNS, b.first, b.id, b.parent)
}

func parseBranch(name string) (*branch, bool) {
	b := new(branch)
	_, err := fmt.Sscanf(name, branchFormat, &b.epoch, &b.rewindNS, &b.first, &b.id, &b.parent)
	return b, err == nil && b.name() == name && b.first > 0
}

func (b *branch) remove(o object) {
	same := func(other object) bool { return other == o }
	b.records, b.checkpoints = slices.DeleteFunc(slices.Clone(b.records), same), slices.DeleteFunc(slices.Clone(b.checkpoints), same)
}

func (b *branch) add(o object) {
	if o.kind == kindRecords {
		b.records = append(b.records, o)
	} else {
		b.checkpoints = append(b.checkpoints, o)
	}
}

func (b *branch) hasCheckpoint(at log.Revision) bool {
	return slices.ContainsFunc(b.checkpoints, func(o object) bool { return o.last == at })
}

// last returns the newest revision, or the one before first if there are no records.
func (b *branch) last() log.Revision {
	last := b.first - 1
	for _, o := range b.records {
		last = max(last, o.last)
	}
	return last
}

// needed returns the objects whose records are not all in one other object, in the order of their revisions. Of
// two with the same records it always takes the same one, so that two writers never delete both.
func (b *branch) needed() (out []object) {
	sorted := slices.SortedFunc(slices.Values(b.records), func(x, y object) int {
		return cmp.Or(cmp.Compare(x.first, y.first), cmp.Compare(y.last, x.last), cmp.Compare(x.crc, y.crc), cmp.Compare(x.size, y.size))
	})
	for _, o := range sorted {
		if len(out) == 0 || o.last > out[len(out)-1].last {
			out = append(out, o)
		}
	}
	return out
}

// span is the revisions from first to last, both included.
type span struct{ first, last log.Revision }

func (s span) String() string { return fmt.Sprintf("revisions %d to %d", s.first, s.last) }

// missing returns the revisions up to last that the branch lacks.
func (b *branch) missing(last log.Revision) (out []span) {
	next := max(b.first, b.listedFrom)
	for _, o := range b.needed() {
		if o.first > next && next <= last {
			out = append(out, span{next, min(o.first-1, last)})
		}
		next = max(next, o.last+1)
	}
	if next <= last {
		out = append(out, span{next, last})
	}
	return out
}

// has reports whether the branch has all records of an object.
func (b *branch) has(o object) bool {
	return !slices.ContainsFunc(b.missing(o.last), func(s span) bool { return s.last >= o.first })
}
