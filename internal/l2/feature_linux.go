package l2

import (
	"cmp"
	"context"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/l2/owners"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
)

// Agent registers the parts that answer for VIPs and choose their owners, with their metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Metrics: a.declareSeries,
		Scrape:  scrape,
		Steps:   node.Steps{Host: a.hostParts, Member: a.addressOwners},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	series *Series
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	announcer := New(Config{
		Cluster: n.Cluster, Node: n.Node, Services: n.Services != nil, IPv4: n.EnableIPv4, IPv6: n.EnableIPv6,
		Kernel: n.Kernel.L2(), Keys: n.Use[*witnesses.SigningKeys](), Metrics: a.series, Logger: n.Logger,
	})
	n.Use[*service.Balancer]().Attached = announcer.Wake
	n.Provide(announcer)
	return []component.Component{announcer}
}

// addressOwners returns the part that decides which node announces each address, and gives it to the API.
func (a *agent) addressOwners(n *node.Agent) []component.Component {
	announcer, speaker := n.Use[*Announcer](), n.Use[*bgp.BGP]()
	announcer.LeaderErr = n.Reporter.Err
	cfg := owners.Config{
		Node: n.Node, Log: n.Log, Peers: n.Peers, Leads: n.Coordinates, OfAdmin: n.Author().OfAdmin,
		Restarts:    func(ctx context.Context) (bool, error) { return restarts(ctx, n) },
		SettleAfter: 3 * cmp.Or(n.Timers.SilentAfter, member.DefaultSilentAfter), Moved: a.series.CountMove, Logger: n.Logger,
		KnowsLeader: func() bool {
			leader, _ := n.Log.Leader()
			return leader != "" || (!n.Votes && n.Reporter.Err() == nil)
		},
		Enforced: func(ctx context.Context, revision log.Revision) log.Revision {
			if n.Log.Wait(ctx, revision) == nil {
				_ = n.Loop.Wait(ctx, revision) // the result says how far it has come
			}
			return min(n.Loop.Current().Revision, announcer.Announced(ctx))
		},
		Unable: announcer.Unable, Unplugged: announcer.Unplugged, Kernels: announcer.Kernels, NoSession: speaker.NoSession,
		ViewAt:  n.Past.ViewOnce,
		Lingers: speaker.Lingers, Missing: func() []string { return n.Members.Coordinator.Missing() },
	}
	chooser := owners.New(cfg)
	n.Members.Owners = chooser
	n.Use[*service.HealthPorts]().Leaving = chooser.HandsOver
	keys := n.Use[*witnesses.SigningKeys]()
	speaker.Contact = func() speakerlink.Beat {
		b := speakerlink.Beat{
			Node:      n.Node,
			Pass:      keys.SpeakerPass(),
			Authority: n.Credentials.Authority(),
			Behind:    chooser.Lags() || n.Reporter.Err() != nil,
		}
		for _, v := range n.Peers.Voters() {
			if v.Name != n.Node {
				b.Voters = append(b.Voters, speakerlink.Voter{ID: v.ID, Address: v.Address})
			}
		}
		return b
	}
	n.Provide(chooser)
	n.AddStatusLine("owners", chooser.Status)
	return []component.Component{chooser}
}

// restarts reports whether the agent, which was asked to end, is known to start again at once.
func restarts(ctx context.Context, n *node.Agent) (bool, error) {
	restarts, err := owners.SystemdRestarts(ctx)
	if o := n.Orchestrator; o != nil && !restarts {
		return o.Replaced(ctx, n.Node)
	}
	return restarts, err
}

var (
	descOwned     = metrics.Gauge("l2_addresses_owned", "Addresses of services for which this node answers ARP and NDP.")
	descOwnerless = metrics.Gauge("l2_addresses_without_owner",
		"Addresses that an L2 policy announces, and for which no node answers.")
)

func (a *agent) declareSeries(m *metrics.Metrics) {
	a.series = NewSeries(m)
	m.Declare(descOwned, descOwnerless)
}

func scrape(n *node.Agent, s metrics.Scrape) {
	var own, ownerless int
	if chooser, ok := n.Find[*owners.Owners](); ok { // a recorder has none
		_, owned, without := chooser.Count()
		own, ownerless = owned, len(without)
	}
	s.Set(descOwned, float64(own))
	s.Set(descOwnerless, float64(ownerless))
}
