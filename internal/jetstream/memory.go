package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
)

// memory is the last event that this node has seen in the stream. The feed needs it only if the stream has lost
// that message, by its limits or by a purge.
type memory struct {
	Subject string    `json:"subject"`
	Created time.Time `json:"streamCreated"`
	Event   position  `json:"event"`
	// Seen is a sequence up to which the stream had no later event of the cluster.
	Seen uint64 `json:"seen"`
}

// load reads the memory from its file.
func (f *Feed) load() {
	content, err := os.ReadFile(f.File)
	if err == nil {
		err = json.Unmarshal(content, &f.saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Logger.Warn("the position of the JetStream feed cannot be read; the stream has it too", "file", f.File, "error", err)
	}
	if err == nil && f.saved.Subject == f.Subject {
		f.memory = f.saved
	}
}

// save writes the memory to its file, if it has another event.
func (f *Feed) save() {
	if f.memory.Event.Sequence == f.saved.Event.Sequence && f.memory.Event.Chain == f.saved.Event.Chain {
		return
	}
	f.saved = f.memory
	if err := durable.Replace(f.File, 0o600, func(w io.Writer) error { return json.NewEncoder(w).Encode(f.saved) }); err != nil {
		f.Logger.Warn("the position of the JetStream feed cannot be saved; the stream has it too", "file", f.File, "error", err)
	}
}

// lastSent returns the last event that a stream has got, or the zero position. newest is the last message on the
// cluster's subjects. exact is false if the stream may have got later events, and has deleted them.
func (f *Feed) lastSent(ctx context.Context, s *stream, newest stored) (p position, exact bool, err error) {
	p = newest.position()
	if p.Revision == 0 {
		p, err = s.lastEvent(ctx, newest.Sequence, func(position) (bool, error) { return true, nil })
		if err != nil {
			return p, false, err
		}
	}
	var seen uint64
	found := p.Revision != 0
	if m := f.memory; m.Created.Equal(s.Created) && p.Sequence < m.Event.Sequence && m.Event.Sequence <= s.State.Last {
		// If another message has that sequence, the stream was restored from a backup, and needs the events again.
		other, err := s.get(ctx, map[string]any{"seq": m.Event.Sequence})
		if err != nil {
			return p, false, err
		}
		if other.Sequence == 0 {
			p, seen, found = m.Event, m.Seen, false
		}
	}
	if found && f.sentLast {
		return p, true, nil
	}
	if found {
		seen = p.Sequence
		if f.memory.Created.Equal(s.Created) && f.memory.Event.Sequence == p.Sequence {
			seen = max(seen, f.memory.Seen)
		}
	}
	// The search has missed no event if the stream, even now, has each message after seen.
	now, err := openStream(ctx, s.conn, s.subject)
	if err != nil {
		return p, false, err
	}
	return p, now.State.Last <= seen || (now.State.First <= seen+1 && now.State.Deleted == 0), nil
}
