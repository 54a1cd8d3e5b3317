package member

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// HeadsFile is the name of the file of Heads in a state directory.
const HeadsFile = "heads-of-others"

const (
	// headEvery is how often a node sends its newest head to others.
	headEvery = time.Minute
	// keepEvery is the shortest time between two writes of other nodes' heads to the disk. The leader may get
	// thousands of heads.
	keepEvery = 10 * time.Second
	// maxHeadsSent is how many heads of other nodes the leader sends to a node at once.
	maxHeadsSent = 3
)

// Heads stores heads that other nodes have signed, and compares this node's log with each of them. So if
// somebody changes the past of one machine, even of the leader, all others notice it, and have the signed
// proof.
type Heads struct {
	Self         string               // name of this node
	Newest       func() *witness.Head // the newest head that this node has signed; nil: none yet
	Kept         cluster.Witness      // heads on this node's disk
	LastRevision func() log.Revision  // the last revision of this node's log
	// Compare returns an error if this node's log contradicts a head. It returns nil if they agree, or if
	// they can no longer be compared. server is the id of the node that has signed the head; "": the log does
	// not know its key.
	Compare func(ctx context.Context, h *witness.Head) (server string, err error)
	// Member reports whether a server still belongs to the cluster.
	Member func(server string) bool
	Logger *slog.Logger

	sent time.Time // when this node's own head was last sent; only next uses it

	mu        sync.Mutex
	written   time.Time                // when a head was last written to Kept
	newest    map[string]*witness.Head // by node
	early     []*witness.Head          // heads of revisions that this node does not have yet
	conflicts sync.Map                 // errors by server id; not guarded by mu, which stays locked while the disk hangs
}

// Err returns an error that names a node which has signed a different past, or nil. Removing that node ends the
// error; its head stays on the disk.
func (h *Heads) Err() error {
	for server, err := range h.conflicts.Range {
		if h.Member(server.(string)) {
			return err.(error)
		}
	}
	return nil
}

// next returns this node's newest head if it is time to send it to others, or "". It takes no lock, so the node
// still reports while its disk hangs.
func (h *Heads) next() string {
	newest := h.Newest()
	if newest == nil || time.Since(h.sent) < headEvery {
		return ""
	}
	h.sent = time.Now()
	return newest.String()
}

// Others returns heads for a node that has just sent its own: this node's head, and some of other nodes.
func (h *Heads) Others(node string) (lines []string) {
	if own := h.Newest(); own != nil {
		lines = append(lines, own.String())
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	sent := 0
	for name, head := range h.newest { // each loop over a map begins at a random place
		if sent == maxHeadsSent {
			break
		}
		if name != node {
			lines, sent = append(lines, head.String()), sent+1
		}
	}
	return lines
}

// Receive handles heads that another node has sent. It ignores invalid ones, and those of unknown nodes.
func (h *Heads) Receive(ctx context.Context, lines []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	heard := h.early
	h.early = nil
	for _, line := range lines[:min(len(lines), maxHeadsSent+1)] {
		head, err := witness.Parse(line)
		if err == nil && head.Node != h.Self && (h.newest[head.Node] == nil || h.newest[head.Node].SignedNS < head.SignedNS) {
			heard = append(heard, head)
		}
	}
	for _, head := range heard {
		h.verify(ctx, head)
	}
}

func (h *Heads) verify(ctx context.Context, head *witness.Head) {
	if head.Revision > h.LastRevision() {
		if len(h.early) < maxHeadsSent+1 {
			h.early = append(h.early, head)
		}
		return
	}
	server, err := h.Compare(ctx, head)
	if server == "" || ctx.Err() != nil {
		return
	}
	if h.newest == nil {
		h.newest = map[string]*witness.Head{}
	}
	h.newest[head.Node] = head
	if err != nil {
		found := fmt.Errorf("node %s has signed a different past than this node has: %w; `varve log verify --peers` shows which node differs from the others", head.Node, err)
		h.conflicts.Store(server, found)
		h.Logger.Error("two nodes have different pasts", "signed_by", head.Node, "revision", head.Revision, "error", err, "head", head.String())
	}
	if err == nil && time.Since(h.written) < keepEvery {
		return
	}
	h.written = time.Now()
	if err := h.Kept.Keep(head); err != nil {
		h.Logger.Warn("a head that another node has signed could not be stored", "signed_by", head.Node, "error", err)
	}
}
