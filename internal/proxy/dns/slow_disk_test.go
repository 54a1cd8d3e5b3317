package dns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/journal"
)

// hungDisk is a journal whose writes wait for end.
type hungDisk struct {
	*journal.Journal
	writing chan struct{} // closed when the first write has begun
	begin   func()
	ended   chan struct{}
	end     func()
	err     error // of the writes after end; nil: they work
}

func (d *hungDisk) Append(records ...[]byte) (uint64, error) {
	d.begin()
	if <-d.ended; d.err != nil {
		return 0, d.err
	}
	return d.Journal.Append(records...)
}

func (n *node) backlogPin() string {
	return filepath.Join(n.cfg.PinDir, fmt.Sprintf("v%d", abi.Layout), "dns_backlog")
}

// hang makes all further writes to the journal wait.
func (n *node) hang() *hungDisk {
	n.t.Helper()
	d := &hungDisk{Journal: n.journal, writing: make(chan struct{}), ended: make(chan struct{})}
	d.begin, d.end = sync.OnceFunc(func() { close(d.writing) }), sync.OnceFunc(func() { close(d.ended) })
	n.put(errors.Join(n.keeper.backlog.Flush(), n.keeper.backlog.Close()))
	b, err := OpenBacklog(d, n.backlogPin(), false, n.cfg.Logger)
	n.put(err)
	n.keeper.backlog = b
	b.Resume()
	n.t.Cleanup(d.end)
	return d
}

// kill ends the proxy before the hanging write reaches the disk.
func (n *node) kill(d *hungDisk) {
	d.err = errors.New("killed")
	d.end()
	n.close()
}

func (n *node) askFor(from, to int) {
	n.t.Helper()
	for i := from; i < to; i++ {
		n.put(n.ask(podID, fmt.Sprintf("g%d.domain.com.", i), 600, greedyAddr(i)))
	}
}

// knows checks that exactly the first names of askFor are known and open.
func (n *node) knows(names int) {
	n.t.Helper()
	if got := n.keeper.memory.names; got != names {
		n.t.Errorf("%d names are known, want %d", got, names)
	}
	for i := range names {
		if n.row(podID, greedyAddr(i)) == nil {
			n.t.Fatalf("address %d is closed", i)
		}
	}
	if n.row(podID, greedyAddr(names)) != nil || n.damaged {
		n.t.Errorf("address %d is open, or the journal is damaged (%t)", names, n.damaged)
	}
}

func TestAHungDiskDelaysNoResponseAndAKillLosesNone(t *testing.T) {
	n := newNode(t, nil)
	n.askFor(0, 10)
	d := n.hang()
	n.askFor(10, 20)
	<-d.writing
	n.askFor(20, 31)
	n.expire("g30.domain.com.", greedyAddr(30), time.Second) // before its TTL, as at the limit of a share
	n.put(n.keeper.collect(t.Context()))
	n.put(n.Load(t.Context()))
	if s, err := n.Status(t.Context()); err != nil || s.Err != "" {
		t.Errorf("%+v, %v", s, err)
	}
	n.kill(d)
	n.open()
	n.knows(30)
	n.close()
	n.put(os.Remove(n.backlogPin())) // now the journal has them
	n.open()
	n.knows(30)
}

func TestAPowerLossCostsOnlyTheBacklog(t *testing.T) {
	n := newNode(t, nil)
	n.askFor(0, 10)
	d := n.hang()
	n.askFor(10, 20)
	n.kill(d)
	n.put(os.Remove(n.backlogPin()))
	for i := range 20 {
		n.put(n.maps.FQDN.Delete(&abi.FQDNKey{Endpoint: podID, Addr: abi.AddrFrom(greedyAddr(i))}))
	}
	n.open()
	n.knows(10)
	// The agent gets all open addresses, and closes the others in the log.
	if c := n.keeper.changesAfter(0); !c.Whole || len(c.Endpoints) != 1 || len(c.Endpoints[0].Names) != 10 {
		t.Errorf("changes: %+v", c)
	}
}

func TestResponsesGoOnWhileAHandoverWaitsForTheDisk(t *testing.T) {
	n := newNode(t, func(c *Config) { c.MaxDelay = 1 }) // so every disk is slow
	close(n.keeperDone)
	d := n.hang()
	n.keeper.backlog.Pause()
	n.askFor(0, 10)
	old, done := n.Proxy, make(chan error)
	go func() { done <- old.HandOverTo(context.Background(), struct{ link.Proxy }{}) }()
	<-d.writing
	n.askFor(10, 20)
	n.put(n.Load(t.Context()))
	if n.learner.successor() != nil {
		t.Error("responses wait for the next proxy, which waits for the disk")
	}
	d.end()
	n.put(<-done)
	if got := n.journal.Last(); got != 10 {
		t.Errorf("%d records were written; the second ten must not wait for the disk", got)
	}
	n.open()
	n.knows(20)
	n.put(old.Close())
}

// A compaction must not remove a record while the one that replaces it is only in the backlog.
func TestACompactionWaitsForTheDiskAlone(t *testing.T) {
	n := newNode(t, nil)
	n.askFor(0, 1)
	filler := make([][]byte, compactBytes/journal.MaxRecord)
	for i := range filler {
		filler[i] = []byte(strings.Repeat("\x08\x01", journal.MaxRecord/2))
	}
	_, err := n.keeper.backlog.Add(filler, nil)
	n.put(err)
	d := n.hang()
	n.keeper.backlog.Pause()
	n.put(n.ask(podID, "g0.domain.com.", 6000, greedyAddr(0)))
	n.keeper.batch(true)
	done := make(chan error)
	go func() { done <- n.keeper.compact() }()
	<-d.writing
	n.askFor(1, 10)
	if n.journal.Size() < compactBytes {
		t.Error("records were removed before their successors were durable")
	}
	d.end()
	n.put(<-done)
	if size := n.journal.Size(); size > 1000 {
		t.Errorf("%d bytes after the compaction", size)
	}
	n.restart()
	n.knows(10)
}
