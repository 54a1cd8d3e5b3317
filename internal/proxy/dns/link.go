package dns

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/eventpb"
)

// Status implements link.Proxy.
func (p *Proxy) Status(context.Context) (link.Status, error) {
	s := link.Status{
		Cluster: p.cfg.Cluster, Node: p.cfg.Node, PID: os.Getpid(), Version: p.cfg.Version, FollowsMaps: true,
		Rules: p.rules.Load().Revision, Last: p.keeper.backlog.Last(), Overuses: append(p.keeper.overuses(), p.refusals.overuses(p.rules.Load())...),
	}
	p.keeper.mu.Lock()
	defer p.keeper.mu.Unlock()
	s.Lost = p.keeper.journalLost
	if err := p.Health(); err != nil {
		s.Err = err.Error()
	}
	return s, nil
}

// Load is LoadRules with the rules in the file.
func (p *Proxy) Load(ctx context.Context) error {
	p.loading.Lock()
	defer p.loading.Unlock()
	raw, err := link.ReadRules(p.cfg.Rules)
	if err != nil {
		return err
	}
	return p.load(ctx, raw)
}

// LoadRules implements link.Proxy.
func (p *Proxy) LoadRules(ctx context.Context, raw *link.Rules) error {
	p.loading.Lock()
	defer p.loading.Unlock()
	return p.load(ctx, raw)
}

func (p *Proxy) load(ctx context.Context, raw *link.Rules) error {
	if err := p.checkNode(raw); err != nil {
		return err
	}
	p.openEndpointSockets(context.WithoutCancel(ctx), raw)
	return p.keeper.load(raw)
}

// checkNode returns an error if rules belong to another node.
func (p *Proxy) checkNode(r *link.Rules) error {
	if r.Cluster != p.cfg.Cluster || r.Node != p.cfg.Node {
		return fmt.Errorf("rules file %s: %w: it belongs to node %s/%s, but this is %s/%s", p.cfg.Rules, link.ErrOtherNode, r.Cluster, r.Node, p.cfg.Cluster, p.cfg.Node)
	}
	return nil
}

// Seed implements link.Proxy.
func (p *Proxy) Seed(ctx context.Context, known []*eventpb.DnsObserved) error {
	k := p.keeper
	if k.rules.Load().Revision == 0 {
		return errors.New("there are no rules yet")
	}
	rows, err := k.rows(ctx)
	if err != nil {
		return err
	}
	k.writing.Lock()
	b, r, now := newBatch(k), k.rules.Load(), k.clock()
	for _, f := range known {
		e := r.byKey[keyOf(f)]
		if e == nil {
			continue
		}
		o := b.event(e.key(), f.Name)
		o.event.Chain = f.Chain
		for _, x := range f.Addresses {
			addr, ok := netip.AddrFromSlice(x.Address)
			if !ok {
				continue
			}
			// Take the expiry from the kernel's map if it has one, or else from the log.
			row := rows[abi.FQDNKey{Endpoint: e.ID, Addr: abi.AddrFrom(addr)}]
			if least := leastExpiry(row, e.classes.find([]byte(f.Name))); least != 0 {
				o.add(addr, int64(least)*int64(time.Second))
			} else if x.ExpiresUnixNs != 0 {
				o.add(addr, now.monotonic(x.ExpiresUnixNs))
			}
		}
	}
	err = b.commit()
	k.writing.Unlock()
	if err != nil {
		return err
	}
	k.mu.Lock()
	k.journalLost = false
	k.mu.Unlock()
	_, err = k.repair(ctx)
	return errors.Join(err, k.backlog.Flush())
}

func (p *Proxy) seedPath() string { return filepath.Join(p.cfg.StateDir, "seed") }

// Repair implements link.Proxy.
func (p *Proxy) Repair(ctx context.Context) (int, []link.Difference, error) {
	return p.compare(ctx, true)
}

// Verify implements link.Proxy.
func (p *Proxy) Verify(ctx context.Context) (int, []link.Difference, error) {
	return p.compare(ctx, false)
}

func (p *Proxy) compare(ctx context.Context, repair bool) (int, []link.Difference, error) {
	// The map can be compared only with loaded rules.
	p.loading.Lock()
	defer p.loading.Unlock()
	d, err := p.keeper.compare(ctx, repair)
	if d == nil {
		return 0, nil, err
	}
	return d.count, d.listed, err
}
