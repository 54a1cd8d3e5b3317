package flows

import (
	"context"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/internal/flows/flowpb"
	"github.com/varve-net/varve/log"
)

// Tally counts some connections, and says when the last one was opened.
type Tally struct {
	Count    uint64
	LastNS   int64
	Revision log.Revision // in force at LastNS
}

// Add adds the connections of another Tally.
func (t *Tally) Add(other Tally) {
	t.Count += other.Count
	if other.LastNS > t.LastNS {
		t.LastNS = other.LastNS
		t.Revision = other.Revision
	}
}

// Replies says what the server did with the connections or requests of an allowed flow (ADR 136). The result of those
// that no Tally counts is not known.
type Replies struct {
	Answered, Refused, Unanswered Tally
	// Stalled counts answered connections whose data then went unacknowledged. Its time is that at which the last one stalled.
	Stalled Tally
	// AtServer says that the client is an endpoint of another node, which records these connections too.
	AtServer bool
}

// Add adds the replies of another flow.
func (r *Replies) Add(other *Replies) {
	r.Answered.Add(other.Answered)
	r.Refused.Add(other.Refused)
	r.Unanswered.Add(other.Unanswered)
	r.Stalled.Add(other.Stalled)
	r.AtServer = r.AtServer || other.AtServer
}

// Failed returns the refused and the unanswered connections together.
func (r *Replies) Failed() Tally {
	failed := r.Refused
	failed.Add(r.Unanswered)
	return failed
}

// isLate reports whether a row has only replies or volume. An earlier block has counted their connections.
func (f *Flow) isLate() bool {
	return f.Count == 0 && (f.Replies != Replies{} || f.Volume != Volume{})
}

// AddReplies adds the Replies and the Volume of a flow that [Store.Observe] has counted before.
func (s *Store) AddReplies(f *Flow, holder int) {
	key := f.countKey()
	late := *f
	late.Count = 0
	if !late.isLate() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	late.FirstNS = max(f.LastNS, s.fromNS)
	late.LastNS = late.FirstNS
	s.totals.add(&late)
	for to := range s.followers {
		if to.withLate && late.hasTransfer() {
			to.offer(&late)
		}
	}
	have := s.counts[key]
	switch {
	case have != nil:
		have.Replies.Add(&f.Replies)
		have.Volume.Add(f.Volume)
	case s.isFull(holder):
		s.overflowed += late.events()
	default:
		s.counts[key] = new(late)
		s.held[holder]++
	}
}

// ReplyQuery selects what [Store.ReadReplies] reads.
type ReplyQuery struct {
	FromNS, ToNS int64
	// Client, if set, selects flows by their SrcName. The others are not decoded.
	Client func(pod string) bool
	// Fast prefers summaries, as [Store.ReadFast] does.
	Fast bool
	// After adds the replies to the period's connections that were recorded after its end. The next period has them too.
	After bool
}

// ReadReplies is like [Store.ReadFinest]. It also returns the rows with a Count of 0, which have later replies and volume.
func (s *Store) ReadReplies(ctx context.Context, q ReplyQuery, flow func(*Flow) error, gap func(Gap) error) error {
	w := newWindow(q.FromNS, q.ToNS, flow, gap)
	w.withLate, w.withAfter = true, q.After
	w.client = q.Client
	snap := s.snapshot()
	return w.readAll(ctx, snap, q.Fast && snap.hasLargeDetails(q.FromNS, q.ToNS))
}

// allConnections returns the Tally of a whole flow.
func (f *Flow) allConnections() Tally { return Tally{f.Count, f.LastNS, f.LastRevision} }

func (f *Flow) encodeReplies(into *flowpb.Flow) {
	encode := func(t Tally) *flowpb.Tally {
		if t.Count == 0 {
			return nil
		}
		return &flowpb.Tally{Count: t.Count, EarlierNs: f.LastNS - t.LastNS, EarlierRevisions: int64(f.LastRevision - t.Revision)}
	}
	into.AllAnswered = f.Count > 0 && f.Replies.Answered == f.allConnections()
	if !into.AllAnswered {
		into.Answered = encode(f.Replies.Answered)
	}
	into.Refused = encode(f.Replies.Refused)
	into.Unanswered = encode(f.Replies.Unanswered)
	into.Stalled = encode(f.Replies.Stalled)
	into.AtServer = f.Replies.AtServer
}

func (f *Flow) decodeReplies(from *flowpb.Flow) {
	decode := func(t *flowpb.Tally) Tally {
		if t == nil {
			return Tally{}
		}
		return Tally{t.Count, f.LastNS - t.EarlierNs, f.LastRevision - log.Revision(t.EarlierRevisions)}
	}
	f.Replies = Replies{
		Answered:   decode(from.Answered),
		Refused:    decode(from.Refused),
		Unanswered: decode(from.Unanswered),
		Stalled:    decode(from.Stalled),
		AtServer:   from.AtServer,
	}
	if from.AllAnswered {
		f.Replies.Answered = f.allConnections()
	}
}

// flowsOfClient returns an encoded block without the flows of other clients. It leaves damage to the decoder.
func flowsOfClient(raw []byte, client func(pod string) bool) []byte {
	var kept []byte
	texts := [][]byte{nil}
	wanted := map[uint64]bool{}
	found := false
	for rest := raw; len(rest) > 0; {
		field, kind, size := protowire.ConsumeField(rest)
		if size < 0 {
			return raw
		}
		whole := rest[:size]
		rest = rest[size:]
		if kind == protowire.BytesType && field == fieldStrings {
			texts = append(texts, contentOf(whole))
		}
		if kind == protowire.BytesType && isRowField(field) {
			index := sourceNameOf(contentOf(whole))
			want, known := wanted[index]
			if !known {
				want = index >= uint64(len(texts)) || client(string(texts[index]))
				wanted[index] = want
			}
			if !want {
				continue
			}
			found = true
		}
		kept = append(kept, whole...)
	}
	if !found {
		return nil
	}
	return kept
}

// contentOf returns the bytes in a valid field.
func contentOf(field []byte) []byte {
	_, _, tagSize := protowire.ConsumeTag(field)
	content, _ := protowire.ConsumeBytes(field[tagSize:])
	return content
}

// sourceNameOf returns the field source_name of an encoded flow.
func sourceNameOf(flow []byte) uint64 {
	const fieldSourceName = 3
	for len(flow) > 0 {
		field, _, size := protowire.ConsumeField(flow)
		if size < 0 {
			break
		}
		if field == fieldSourceName {
			index, _ := protowire.ConsumeVarint(flow[1:])
			return index
		}
		flow = flow[size:]
	}
	return 0
}
