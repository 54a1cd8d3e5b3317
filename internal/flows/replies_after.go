package flows

import "time"

// replyLag is how long after a connection its result may be recorded. An agent waits 2.5 s for a reply.
const replyLag = int64(5 * time.Second)

// repliesAfter reports what a block after the period knows about the period's connections.
func (w *window) repliesAfter(b *block) error {
	period := [2]int64{b.fromNS, b.toNS}
	if !w.withAfter || b.fromNS-replyLag > w.toNS || w.periods[period] {
		return nil
	}
	w.periods[period] = b.fromNS < b.toNS
	isReadable := b.loadOf(w.client) == nil
	if !isReadable { // it is no gap of the period; the results stay unknown
		return nil
	}
	for i := range b.flows {
		if err := w.earlierReplies(&b.flows[i]); err != nil {
			return err
		}
	}
	return nil
}

// earlierReplies takes a row that begins after the period. It reports those of its replies that belong to the period.
func (w *window) earlierReplies(f *Flow) error {
	if !w.withAfter || (w.client != nil && !w.client(f.SrcName)) {
		return nil
	}
	replies := f.Replies
	var all Tally
	for _, t := range []*Tally{&replies.Answered, &replies.Refused, &replies.Unanswered, &replies.Stalled} {
		if t.LastNS < w.fromNS || t.LastNS > w.toNS {
			*t = Tally{}
		}
		all.Add(*t)
	}
	if all.Count == 0 {
		return nil
	}
	late := *f
	late.Count, late.Replies, late.Volume = 0, replies, Volume{}
	late.FirstNS, late.FirstRevision = all.LastNS, all.Revision
	late.LastNS, late.LastRevision = all.LastNS, all.Revision
	return w.flow(&late)
}
