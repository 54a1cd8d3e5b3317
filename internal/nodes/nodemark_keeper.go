package nodes

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

const (
	// writeTakes is how long a change of the node's policies waits for the disk, before it counts as enforced.
	writeTakes = 2 * time.Second
	// markInterval is how soon the firewall on the disk knows other nodes, and how often a failed write is repeated.
	markInterval = 10 * time.Second
)

// MarkKeeper is the part that writes the mark and the firewall.
type MarkKeeper struct {
	Folder MarkFolder
	Mark   Mark
	// View returns the state of the log.
	View func() fsm.View

	followed bool
	host     abi.EndpointValue // the row of the node; zero: no policy selects it
	writes   sync.WaitGroup

	writing sync.Mutex
	stored  fsm.Position // of the firewall on the disk

	mu  sync.Mutex
	err error
}

var _ interface {
	component.Follower
	component.Checker
} = (*MarkKeeper)(nil)

// Follow implements [component.Follower].
func (k *MarkKeeper) Follow(_ context.Context, now component.Enforced) {
	var host abi.EndpointValue
	row, selected := now.Tables.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if selected {
		host = row.Value
	}
	if k.followed && host == k.host {
		return
	}
	k.followed, k.host = true, host
	done := make(chan struct{})
	k.writes.Go(func() {
		defer close(done)
		k.write(true)
	})
	select {
	case <-done:
	case <-time.After(writeTakes):
	}
}

// Run implements [component.Component].
func (k *MarkKeeper) Run(ctx context.Context) error {
	for timing.Tick(ctx, markInterval) {
		k.write(k.failure() != nil)
	}
	return nil
}

// write stores the newest state, if always is set or the firewall lacks a change of the nodes.
func (k *MarkKeeper) write(always bool) {
	k.writing.Lock()
	defer k.writing.Unlock()
	view := k.View()
	if !always && view.SameRows(k.stored, fsm.ChangeNode) {
		return
	}
	k.stored = view.Position()
	var firewall *fsm.View
	if isSelected(view, k.Mark.Node) {
		firewall = &view
	} else if !always {
		return
	}
	err := k.Folder.write(k.Mark, firewall)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
}

func isSelected(view fsm.View, node string) bool {
	n, selected := view.Node(node)
	if selected {
		_, _, selected = projections.HostOf(view, n)
	}
	return selected
}

func (k *MarkKeeper) failure() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

// Close waits for the writes.
func (k *MarkKeeper) Close() error {
	k.writes.Wait()
	return nil
}

// Checks implements [component.Checker].
func (k *MarkKeeper) Checks() []component.Check {
	return []component.Check{{Name: "node-mark", Run: k.check}}
}

// check fails only if a host firewall is at stake: many machines have a read-only root.
func (k *MarkKeeper) check(context.Context) (string, error) {
	err := k.failure()
	switch {
	case err == nil:
		return fmt.Sprintf("after a boot without its state, the machine waits; %s has its host firewall", k.Folder), nil
	case isSelected(k.View(), k.Mark.Node):
		return "", fmt.Errorf("a boot without the state would not enforce this host firewall; make %s writable: %w", k.Folder, err)
	}
	return fmt.Sprintf("a boot without the state would begin a new cluster; make %s writable: %v", k.Folder, err), nil
}
