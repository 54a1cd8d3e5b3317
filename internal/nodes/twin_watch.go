package nodes

import (
	"context"
	"fmt"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	watchEvery      = 4 * time.Second
	callVotersEvery = 10 * time.Second
)

// Watch looks for a duplicate that [FindTwin] could not see, because the network was down, or because this machine is an
// original that returns after its clone has continued. It asks at first, after the node's recorded address has changed,
// and while isolated returns true. It returns nil when ctx ends.
//
// If this machine must give way, the error wraps [member.ErrNewRole], and Find returns the other one's address.
func (g *TwinGuard) Watch(ctx context.Context, voters func() []member.Peer, isolated func() bool) error {
	var checked string
	for range timing.Ticks(ctx, watchEvery) {
		self, _ := g.node(g.ServerID)
		if self.Address == checked && !isolated() {
			continue
		}
		checked = self.Address
		if address := g.findRightful(ctx, voters()); address != "" {
			g.memory.note(address, time.Now(), 0)
			return fmt.Errorf("%w: another machine runs as node %s at %s", member.ErrNewRole, g.Node, address)
		}
	}
	return nil
}

// findRightful returns the address of the machine to which this running one must give way, or "".
func (g *TwinGuard) findRightful(ctx context.Context, voters []member.Peer) string {
	view, _ := g.View()
	s := search{credentials: g.Credentials, id: g.ServerID, instance: g.memory.instance, view: view}
	for _, v := range voters {
		if v.ID != g.ServerID {
			s.voters = append(s.voters, v)
		}
	}
	former, _ := g.memory.addresses()
	if former != "" && isOwn(former) { // the network was late at boot
		former = ""
	}
	o := s.askOthers(ctx)
	if o.Revision == 0 && former != "" { // no other node decides, so the agent that has run longer stays
		uptime, runs := s.probe(ctx, former)
		if runs && uptime > time.Since(g.began) {
			return former
		}
		if runs {
			g.duplicates.add(former, time.Now())
		}
		return ""
	}
	if o.worker && o.Duplicate != "" && o.Duplicate != former { // a worker's word must not be enough to stop a voter
		if _, runs := s.probe(ctx, o.Duplicate); !runs {
			return ""
		}
	}
	return o.Duplicate
}

// CallVoters calls the other voters by name, until ctx ends. Otherwise only the leader would notice that one of them has
// created another cluster.
func (g *TwinGuard) CallVoters(ctx context.Context, voters func() []member.Peer) {
	for range timing.Ticks(ctx, callVotersEvery) {
		for _, v := range voters() {
			if v.ID == g.ServerID {
				continue
			}
			config := clientConfig(g.Credentials, v.ID)
			g.callByName(config, v, v.Address)
			_, _ = call(ctx, config, v.Address, query{}, probeTimeout) // the leader reports voters that do not answer
		}
	}
}
