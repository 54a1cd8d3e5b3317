package agent

import (
	"cmp"
	"context"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/l2/owners"
	"github.com/varve-net/varve/log"
)

// addressOwners returns the part that decides which node announces each address, and gives it to the API.
func (n node) addressOwners(e *enforcer, c *membership) part.Part {
	cfg := owners.Config{
		Node: n.Node, Log: n.log, Peers: n.peers, Leads: c.leads, OfAdmin: n.author(n.log).OfAdmin, Restarts: n.restarts,
		SettleAfter: 3 * cmp.Or(n.Timers.SilentAfter, member.DefaultSilentAfter), Moved: n.met.AddressMoved, Logger: n.Logger,
		KnowsLeader: func() bool {
			leader, _ := n.log.Leader()
			return leader != "" || (!n.votes && c.reporter.Err() == nil)
		},
		InForce: func(ctx context.Context, revision log.Revision) log.Revision {
			if n.log.Wait(ctx, revision) == nil {
				_ = e.loop.Wait(ctx, revision) // the result says how far it has come
			}
			return min(e.loop.Current().Revision, e.l2.Announced(ctx))
		},
		Unable: e.l2.Unable, Unplugged: e.l2.Unplugged, Kernels: e.l2.Kernels, NoSession: e.bgp.NoSession, ViewAt: n.past.ViewOnce,
		Lingers: e.bgp.Lingers, Missing: func() []string { return c.Coordinator.Missing() },
	}
	c.owners = owners.New(cfg)
	c.Owners = c.owners
	e.ports.Leaving = c.owners.HandsOver
	e.bgp.Contact = func() speakerlink.Beat {
		b := speakerlink.Beat{
			Node:      n.Node,
			Pass:      e.keys.SpeakerPass(),
			Authority: n.credentials.Authority(),
			Behind:    c.owners.Lags() || c.reporter.Err() != nil,
		}
		for _, v := range n.peers.Voters() {
			if v.Name != n.Node {
				b.Voters = append(b.Voters, speakerlink.Voter{ID: v.ID, Address: v.Address})
			}
		}
		return b
	}
	return c.owners
}

// restarts reports whether the agent, which was asked to end, is known to start again at once.
func (n node) restarts(ctx context.Context) (bool, error) {
	restarts, err := owners.SystemdRestarts(ctx)
	if o := n.Orchestrator; o != nil && !restarts {
		return o.Replaced(ctx, n.Node)
	}
	return restarts, err
}
