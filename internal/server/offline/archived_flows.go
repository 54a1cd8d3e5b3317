package offline

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/server"
)

// archivedNodes stands in for the agents of all nodes whose flows are in a cluster's archive. So every question that an
// agent puts to other nodes also works there.
type archivedNodes struct {
	from    *archive.FlowFolder
	dir     string // has a copy of each record that was asked for
	names   []string
	running sync.WaitGroup
}

func newArchivedNodes(ctx context.Context, from *archive.FlowFolder) (*archivedNodes, error) {
	names, err := from.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "varve-flows-")
	return &archivedNodes{from: from, dir: dir, names: names}, err
}

// open downloads the record of a node. What it lacks until end is a gap.
func (a *archivedNodes) open(ctx context.Context, node string, end time.Time) (*flows.Store, error) {
	record, err := archive.OpenFlows(ctx, a.from, node)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(a.dir, node)
	if err := record.Save(ctx, dir); err != nil {
		return nil, err
	}
	return flows.OpenReadOnlyUntil(dir, end)
}

// openOwn is like open, but returns nil if the archive has no flows of the node.
func (a *archivedNodes) openOwn(ctx context.Context, node string, end time.Time) (*flows.Store, error) {
	if !slices.Contains(a.names, node) {
		return nil, nil
	}
	return a.open(ctx, node, end)
}

// others returns all nodes but that of own. Each gets a server like own at its first call, which runs until ctx ends.
func (a *archivedNodes) others(ctx context.Context, own server.Config) func() []server.OtherNode {
	var all []server.OtherNode
	for _, name := range a.names {
		if name == own.Node {
			continue
		}
		n := &standIn{pairs: newPairs(), ready: make(chan struct{})}
		n.start = sync.OnceFunc(func() { a.running.Go(func() { a.serve(ctx, n, name, own) }) })
		protocols := new(http.Protocols)
		protocols.SetUnencryptedHTTP2(true)
		n.client.Transport = &http.Transport{
			Protocols:   protocols,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return n.pairs.dial(ctx) },
		}
		all = append(all, server.OtherNode{Name: name, HTTP: n, URL: "http://archive"})
	}
	return func() []server.OtherNode { return all }
}

func (a *archivedNodes) serve(ctx context.Context, n *standIn, name string, c server.Config) {
	end := time.Unix(0, 0)
	if known, ok := c.Log.View().Node(name); ok && !known.Left {
		end = c.Past.Now()
		if c.Flows != nil {
			end = c.Flows.Now()
		}
	}
	c.Flows, n.err = a.open(ctx, name, end)
	if close(n.ready); n.err != nil {
		return
	}
	own := c.Projector.(projector)
	c.Listener, c.Node, c.Info.Node, c.Projector = n.pairs, name, name, projector{own.archive, own.view, name}
	_ = server.New(c).Serve(ctx) // its callers see that it has ended
}

// close waits for the servers, and removes the copies.
func (a *archivedNodes) close() error {
	if a == nil {
		return nil
	}
	a.running.Wait()
	return os.RemoveAll(a.dir)
}

// standIn is the client of one node's server.
type standIn struct {
	pairs  *pairs
	client http.Client
	start  func()
	ready  chan struct{}
	err    error // of the download; set before ready is closed
}

// Do implements connect.HTTPClient.
func (n *standIn) Do(r *http.Request) (*http.Response, error) {
	n.start()
	select {
	case <-r.Context().Done():
		return nil, errors.Join(errors.New("its flows are still being downloaded"), r.Context().Err())
	case <-n.ready:
	}
	if n.err != nil {
		return nil, n.err
	}
	return n.client.Do(r)
}
