package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// content is an immutable version of an overlay.
type content struct {
	Lists  []*eventpb.BackendsChanged `json:"lists,omitempty"`
	Gone   []fallbackEndpoint         `json:"gone,omitempty"`
	Probes fsm.Probes                 `json:"probes,omitzero"`
	// Period stays until the log has its note.
	Period fallbacknote.Period `json:"period"`
}

// stored is the format of the file.
type stored struct {
	content
	Revision log.Revision `json:"revision"` // with which Lists were compared
}

// FallbackOverlay has what this node knows better than its log. A file keeps it, so that a restart does not bring old backends
// back. It has one writer, and any number of readers.
type FallbackOverlay struct {
	node, path string
	logger     *slog.Logger
	now        atomic.Pointer[content]

	writes  offload.Queue
	saved   *content
	savedAt log.Revision
	unsaved atomic.Bool // the last write has failed
}

// OpenOverlay reads the overlay in a state directory. Its lists count only if the log has not moved on, as it does while
// an older release runs.
func OpenOverlay(stateDir, node string, view fsm.View, logger *slog.Logger) *FallbackOverlay {
	o := &FallbackOverlay{node: node, path: filepath.Join(stateDir, "fallback.json"), logger: logger}
	var file stored
	text, err := os.ReadFile(o.path)
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Error("audits no longer know when this node had other backends than the log", "file", o.path, "error", err)
		file = stored{}
		file.Period = fallbacknote.Period{Began: time.Unix(0, 0), Ended: time.Now(), Reason: "fallback.json was damaged", More: true}
	}
	o.now.Store(&file.content)
	if view.Revision() > file.Revision {
		o.set(nil, nil)
		o.setProbes(view, fsm.Probes{})
	}
	return o
}

func (o *FallbackOverlay) load() *content { return o.now.Load() }

// On returns a state with the overlay on top.
func (o *FallbackOverlay) On(view fsm.View) fsm.View {
	view, _ = o.on(view) // the check reports the error
	return view
}

func (o *FallbackOverlay) on(view fsm.View) (fsm.View, error) {
	now := o.load()
	var err error
	if len(now.Lists)+len(now.Gone) > 0 {
		var gone []fsm.EndpointRef
		for _, e := range now.Gone {
			if e.isIn(view) {
				gone = append(gone, e.Ref)
			}
		}
		view, err = view.WithBackends(now.Lists, gone)
	}
	if !now.Probes.Empty() {
		view = view.WithProbes(now.Probes)
	}
	return view, err
}

func (c *content) empty() bool { return len(c.Lists)+len(c.Gone) == 0 && c.Probes.Empty() }

// begin opens a period, or continues the one that has no note yet. onlyProbes says that the node has no orchestrator.
func (o *FallbackOverlay) begin(since time.Time, why error, onlyProbes bool) {
	next := *o.load()
	if next.Period.Began.IsZero() {
		next.Period = fallbacknote.Period{Began: since, Reason: fmt.Sprintf("%.1000v", why), OnlyProbes: onlyProbes}
	}
	next.Period.Ended = time.Time{}
	o.now.Store(&next)
}

// end closes the period.
func (o *FallbackOverlay) end() {
	next := *o.load()
	next.Period.Ended = time.Now()
	o.now.Store(&next)
}

// lasts reports whether a period is open.
func (o *FallbackOverlay) lasts() bool {
	p := o.Period()
	return !p.Began.IsZero() && p.Ended.IsZero()
}

// set replaces the content, and reports whether that has changed it.
func (o *FallbackOverlay) set(lists []*eventpb.BackendsChanged, gone []fallbackEndpoint) bool {
	old := o.load()
	same := func(a, b *eventpb.BackendsChanged) bool { return proto.Equal(a, b) }
	if slices.EqualFunc(old.Lists, lists, same) && slices.Equal(old.Gone, gone) {
		return false
	}
	next := &content{Lists: lists, Gone: gone, Probes: old.Probes, Period: old.Period}
	for _, l := range lists {
		next.Period = next.Period.With(fsm.ServiceRef{Namespace: l.Ref.Namespace, Name: l.Service})
	}
	o.now.Store(next)
	return true
}

// setProbes replaces the results of probes, and reports whether that has changed them.
func (o *FallbackOverlay) setProbes(view fsm.View, p fsm.Probes) bool {
	next := *o.load()
	same := func(a, b *eventpb.BackendsChecked) bool { return proto.Equal(a, b) }
	if maps.Equal(next.Probes.Dead, p.Dead) && slices.EqualFunc(next.Probes.Checks, p.Checks, same) {
		return false
	}
	next.Probes = p
	next.Period.Probed = next.Period.Probed || !p.Empty()
	for _, service := range servicesOf(view, p) {
		next.Period = next.Period.With(service)
	}
	o.now.Store(&next)
	return true
}

// save updates the file. A disk that is full or hangs does not stop the fallback.
func (o *FallbackOverlay) save(revision log.Revision) {
	now := o.load()
	current := now == o.saved && (revision == o.savedAt || now.empty())
	if (current && !o.unsaved.Load()) || o.writes.Stalled() {
		return
	}
	o.saved, o.savedAt = now, revision
	o.writes.Do(1, func() {
		err := o.write(stored{*now, revision})
		failedBefore := o.unsaved.Swap(err != nil)
		if err != nil && !failedBefore {
			o.logger.Warn("after a restart, this node would use the log's backends for some seconds", "error", err)
		}
	})
}

func (o *FallbackOverlay) write(file stored) error {
	if file.Period.Began.IsZero() {
		return os.RemoveAll(o.path)
	}
	return durable.Replace(o.path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(file) })
}

// Period returns the period whose note the log does not have yet, or the zero value.
func (o *FallbackOverlay) Period() fallbacknote.Period { return o.load().Period }

// Close writes what is waiting.
func (o *FallbackOverlay) Close() error { return o.writes.Flush(context.Background()) }
