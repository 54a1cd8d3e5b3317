// Package mesh follows other clusters. The leader asks each connected cluster for its nodes, endpoints
// and services, and appends the changes to this cluster's log. So all nodes read one log only, and the
// last known state of another cluster stays in force while that cluster is silent.
package mesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// DefaultStaleness is how long the backends of a silent cluster are still preferred.
	DefaultStaleness = time.Minute
	// HeartbeatInterval is how often a cluster sends a message if nothing has changed.
	HeartbeatInterval = 2 * time.Second
	// idleTimeout is how long a connection may be silent before it is closed. The network may have lost it.
	idleTimeout = 4 * HeartbeatInterval
	// missingAfter is how long a cluster may be silent before its backends get health checks from here.
	missingAfter = 2*HeartbeatInterval + time.Second
	// pollEvery is how often the leader checks which clusters are connected, and which are silent.
	pollEvery = 500 * time.Millisecond
	// retryAfter is the first pause before an unreachable cluster is called again. It grows up to maxRetry.
	retryAfter, maxRetry = 200 * time.Millisecond, 5 * time.Second
	// dialNext is how long a node may take to answer before the next one is called, too.
	dialNext = time.Second
	// maxOtherNodes is how many nodes are called that the cluster did not name when it was connected.
	maxOtherNodes = 3
	// retryRefusedEvery is how often refused objects are appended again, because the conflict may be gone.
	retryRefusedEvery = 5 * time.Minute
	// maxMessage is the largest message of another cluster, in bytes.
	maxMessage = 8 << 20
	// The leader pauses before each append: for rest, and appendPausePerObject for each object.
	appendPause, appendPausePerObject = 5 * time.Millisecond, 50 * time.Microsecond
	// A cluster may change burst objects at once, and after that perSecond objects a second. Objects larger
	// than objectBytes count as several.
	burst, perSecond, objectBytes = 200_000, 1000, 256
	// Repeated objects cause no append, but they have to be compared. So each message counts as one object,
	// and as one more for each bytesPerCost. A message that repeats everything counts as fullSyncCost objects, and as
	// one more for each fullSyncObjectsPerCost objects in it.
	bytesPerCost, fullSyncCost, fullSyncObjectsPerCost = 4096, 1000, 10
	// identityCost is the cost of a new identity, in objects. All nodes keep an identity for a while after its last
	// workload.
	identityCost = 20
	// maxErrorText limits the length of stored errors, because another cluster may have written them.
	maxErrorText = 500
)

// Mesh follows all connected clusters while this node is the leader.
type Mesh struct {
	Log interface {
		log.Appender
		View() fsm.View
	}
	Leads     func() bool
	Dial      func(ctx context.Context, address string, authority []byte) (*tls.Conn, error)
	Cluster   string // name of this cluster
	Node      string
	Staleness time.Duration
	Files     string // a folder with a description of each cluster to connect; empty: none
	Quota     Weight // what all other clusters together may use
	Logger    *slog.Logger

	mu    sync.Mutex
	links map[string]*link
}

// Status is what the leader knows about another cluster.
type Status struct {
	State    string
	Heard    time.Time
	Lag      time.Duration // delay of the last message, without the time that the network needs
	Revision log.Revision
	Problems []string
	Trusts   []byte // the certificates (DER) of this cluster's CAs that it trusts; nil: not known
}

// States of another cluster.
const (
	StateWell        = "well"
	StateConnecting  = "connecting"
	StateUnreachable = "unreachable"
	StateSilent      = "silent"
)

// Status returns the status of a cluster. It returns false if this node is not the leader, and so does not
// follow it.
func (m *Mesh) Status(name string) (Status, bool) {
	m.mu.Lock()
	l := m.links[name]
	m.mu.Unlock()
	if l == nil {
		return Status{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.status
	s.Problems = slices.Clone(s.Problems)
	return s, true
}

// Missing returns the clusters from which this node, as the leader, has heard nothing for missingAfter.
func (m *Mesh) Missing() (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, l := range m.links {
		l.mu.Lock()
		if time.Since(l.status.Heard) > missingAfter {
			names = append(names, name)
		}
		l.mu.Unlock()
	}
	slices.Sort(names)
	return names
}

// Run follows the other clusters until ctx ends.
func (m *Mesh) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	defer m.syncLinks(nil)
	t := timing.NewTicker(pollEvery)
	defer t.Stop()
	var looked log.Revision // revision at which exported services were last checked
	var read time.Time
	var told string // the last logged error about the files
	for {
		wanted := map[string]*fsm.Cluster{}
		if m.Leads() {
			view := m.Log.View()
			for x := range view.RemoteClusters() {
				wanted[x.Name] = x
			}
			if m.Files != "" && time.Since(read) > readEvery {
				read = time.Now()
				text := ""
				if err := m.connectFiles(ctx); err != nil {
					text = err.Error()
				}
				if told != text && text != "" {
					m.Logger.Error("a cluster could not be connected from its file", "error", text)
				}
				told = text
			}
			if view.Revision() != looked && m.derive(ctx, view) {
				looked = view.Revision()
			}
		}
		for _, l := range m.syncLinks(wanted) {
			running.Go(func() { l.run(ctx) })
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// derive updates the derived services for exported ones. If the log follows Kubernetes, they are created
// there instead, to get addresses.
func (m *Mesh) derive(ctx context.Context, view fsm.View) bool {
	if view.Epoch() > 0 {
		return true
	}
	for _, e := range clusterset.Changes(view) {
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "clusterset"}
		e.Origin = &eventpb.Origin{Cluster: m.Cluster, Node: m.Node}
		if _, err := log.AppendOne(ctx, m.Log, e); err != nil {
			m.Logger.Warn("an exported service could not be made available under its common name; it is tried again", "error", err)
			return false
		}
	}
	return true
}

// syncLinks ends links to clusters that were disconnected or have changed, and returns links for new ones.
func (m *Mesh) syncLinks(wanted map[string]*fsm.Cluster) (added []*link) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.links == nil {
		m.links = map[string]*link{}
	}
	for name, l := range m.links {
		if x := wanted[name]; x == nil || x.Created != l.to.Created || !bytes.Equal(x.Authority, l.to.Authority) || !slices.Equal(x.Addresses, l.to.Addresses) {
			close(l.ended)
			delete(m.links, name)
		}
	}
	for name, x := range wanted {
		if m.links[name] == nil {
			l := &link{Mesh: m, to: x, ended: make(chan struct{}), status: Status{State: StateConnecting, Heard: time.Now()}}
			m.links[name] = l
			added = append(added, l)
		}
	}
	return added
}
