package dataplane

import (
	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// Refusal says that a container, or the traffic to it from outside, tried to use more than
// its share of a resource that all containers have in common. The others are not affected.
type Refusal struct {
	bpf.Refusal
	Endpoint uint32 // 0: the endpoint no longer exists
}

// MapUses returns how full the maps are that packets fill. It takes only microseconds and
// cannot fail, so health checks can use it.
func (d *Dataplane) MapUses() []datapath.MapUse { return d.objs.MapUses() }

// Refusals lists the containers that have tried to use more than their share, and how often, since the maps were
// created. Compare two results to see which ones still do. It is as fast as MapUses.
func (d *Dataplane) Refusals() (all []Refusal) {
	refused := d.objs.Refusals()
	if len(refused) == 0 {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	ids := make(map[int]uint32, len(d.bind))
	for id, ifindex := range d.bind {
		ids[ifindex] = id
	}
	for _, r := range refused {
		all = append(all, Refusal{r, ids[int(r.Holder.Ifindex())]})
	}
	return all
}

// EnforceConntrackShares calls netfilter.Rules.EnforceShares in the node's namespace.
func (d *Dataplane) EnforceConntrackShares() ([]netfilter.Overuse, error) {
	return d.firewall.Rules.EnforceShares()
}
