//go:build linux

package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// maxGaps is how many gaps a node remembers.
const maxGaps = 256

// lostRecord is the reason of a gap that stands for all those of a damaged file.
const lostRecord = "its file gaps.json was damaged"

// gap is a time in which the kernel did not have the tables of the log.
type gap struct {
	From    log.Revision `json:"from"`
	Through log.Revision `json:"through"` // 0 while it lasts
	Began   time.Time    `json:"began"`
	Ended   time.Time    `json:"ended,omitzero"`
	// Locked has the directions of a [Lockdown]. If it is empty, no change came into force.
	Locked []string `json:"locked,omitempty"`
	Reason string   `json:"reason"`
}

// Gaps remembers when this node did not enforce what the log says, since the log itself does not know. It is safe for
// concurrent use, and does not wait for a disk that hangs.
type Gaps struct {
	node, path string
	logger     *slog.Logger
	writes     offload.Queue
	unsaved    atomic.Bool // the last write has failed

	mu    sync.Mutex
	all   []gap        // the oldest first
	tried log.Revision // by the last round; 0: this agent has had none
}

// OpenGaps opens the record in a state directory.
func OpenGaps(stateDir, node string, logger *slog.Logger) *Gaps {
	g := &Gaps{node: node, path: filepath.Join(stateDir, "gaps.json"), logger: logger}
	text, err := os.ReadFile(g.path)
	if err == nil {
		err = json.Unmarshal(text, &g.all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Error("audits no longer know when this node did not enforce the log", "file", g.path, "error", err)
		g.all = []gap{{Reason: lostRecord}}
	}
	return g
}

// record notes the end of a round. failure is why its revision is not wholly in force, or nil.
func (g *Gaps) record(revision log.Revision, failure error, now time.Time) {
	next := gap{From: revision, Began: now}
	if lockdown, ok := errors.AsType[*Lockdown](failure); ok {
		next.Locked, next.Reason = lockdown.sides(), lockdown.why.Error()
	} else if failure != nil {
		next.Reason = failure.Error()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.update(revision, next, failure != nil) || g.unsaved.Swap(false) {
		g.save()
	}
}

// update ends the last gap, and begins next if the round has failed. It reports whether it has changed a gap.
func (g *Gaps) update(revision log.Revision, next gap, failed bool) bool {
	last, tried := len(g.all)-1, g.tried
	g.tried = revision
	lasts := last >= 0 && g.all[last].Ended.IsZero()
	failsAsBefore := lasts && failed && slices.Equal(g.all[last].Locked, next.Locked)
	if lasts && g.all[last].Reason == lostRecord {
		g.all[last].Through, g.all[last].Ended = revision, next.Began
		lasts = false
	} else if (!lasts && !failed) || failsAsBefore {
		return false
	}
	if tried > 0 {
		next.From = min(tried+1, revision) // one round takes many events
	}
	if lasts {
		g.all[last].Through, g.all[last].Ended = max(g.all[last].From, tried, revision-1), next.Began
	}
	if failed {
		g.all = append(g.all[max(0, len(g.all)+1-maxGaps):], next)
	}
	return true
}

// save writes the file. The caller holds g.mu.
func (g *Gaps) save() {
	all := slices.Clone(g.all)
	g.writes.Do(1, func() {
		if err := durable.Replace(g.path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(all) }); err != nil {
			g.unsaved.Store(true)
			g.logger.Warn("the record of revisions that were not in force is not saved; it is tried again with the next event", "error", err)
		}
	})
}

// Caveat says how this node's kernel differed from an answer of the log, at the time that was asked for. It is empty if
// it did not, or if neither end was on this node.
func (g *Gaps) Caveat(a *verdict.Answer, askedNS int64) string {
	var local []string
	for direction, e := range [...]*fsm.Endpoint{policy.Egress: a.From.Endpoint, policy.Ingress: a.To.Endpoint} {
		if e != nil && e.Node == g.node {
			local = append(local, lockedSide{e.Ref, policy.Direction(direction)}.String())
		}
	}
	isSelf := func(n *fsm.Node) bool { return n != nil && n.Name == g.node }
	involved := len(local) > 0 || isSelf(a.From.Node) || isSelf(a.To.Node)
	g.mu.Lock()
	defer g.mu.Unlock()
	var sentences []string
	for _, each := range g.all {
		if !each.covers(a.Revision, askedNS) {
			continue
		}
		locked := slices.DeleteFunc(slices.Clone(local), func(side string) bool { return !slices.Contains(each.Locked, side) })
		switch {
		case len(locked) > 0:
			sentences = append(sentences, fmt.Sprintf("Lockdown %s: node %s denied all %s, whatever the policy says (%s).",
				each.when(), g.node, sidesText(locked), each.Reason))
		case each.Reason == lostRecord && involved:
			sentences = append(sentences, fmt.Sprintf("Node %s does not know whether this was in force: %s.", g.node, lostRecord))
		case len(each.Locked) == 0 && involved:
			sentences = append(sentences,
				fmt.Sprintf("This was not in force on node %s %s: it kept older tables (%s).", g.node, each.when(), each.Reason))
		}
	}
	return strings.Join(sentences, " ")
}

// LockedDown reports whether a direction of an endpoint was locked down on this node, at a revision and a time.
func (g *Gaps) LockedDown(e *fsm.Endpoint, direction policy.Direction, revision log.Revision, askedNS int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return e.Node == g.node && slices.ContainsFunc(g.all, func(each gap) bool {
		return each.covers(revision, askedNS) && slices.Contains(each.Locked, lockedSide{e.Ref, direction}.String())
	})
}

func (g gap) covers(revision log.Revision, ns int64) bool {
	if revision < g.From {
		return false
	}
	return g.Ended.IsZero() || (revision <= g.Through && ns < g.Ended.UnixNano())
}

func (g gap) when() string {
	began := g.Began.UTC().Format(time.RFC3339)
	if g.Ended.IsZero() {
		return "since " + began
	}
	return "from " + began + " to " + g.Ended.UTC().Format(time.RFC3339)
}

// Close writes what is waiting.
func (g *Gaps) Close() error {
	g.mu.Lock()
	if g.unsaved.Swap(false) {
		g.save()
	}
	g.mu.Unlock()
	return g.writes.Flush(context.Background())
}
