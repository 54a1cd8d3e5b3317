//go:build linux

package status

import (
	"context"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/probe"
)

// Values of the label "type" in metrics.
const (
	reachNode     = "node"
	reachEndpoint = "endpoint"
	reachTCP      = "tcp"
)

// Report returns all results, sorted by name.
func (r *Prober) Report() (out []*varvev1.ReachedNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.nodes)) {
		x := r.nodes[name]
		n := &varvev1.ReachedNode{Node: name, Host: x.host.proto(), Endpoint: x.endpoint.proto(), Tcp: x.tcp.proto()}
		n.Fault = faultWords[x.way.Fault()]
		if last := x.last; last.fault != probe.None {
			n.LastFault, n.Mtu = faultWords[last.fault], uint32(r.cfg.MTU())
			n.LastFaultFromUnixNs, n.LastFaultUntilUnixNs = last.from.UnixNano(), last.until.UnixNano()
		}
		out = append(out, n)
	}
	return out
}

func (w *probeStats) proto() *varvev1.Path {
	if !w.to.IsValid() {
		return nil
	}
	return &varvev1.Path{
		Address:   w.to.String(),
		Endpoint:  w.endpoint,
		Sent:      uint32(w.sent),
		Lost:      uint32(bits.OnesCount16(w.lost)),
		LatencyNs: int64(w.latency),
		Reached:   w.works(),
	}
}

// Counts returns how many nodes and endpoints of this cluster are reachable, are not, and were not probed yet.
// The same follows for TCP to the nodes.
func (r *Prober) Counts() map[string][3]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string][3]int{reachNode: {}, reachEndpoint: {}, reachTCP: {}}
	for _, x := range r.nodes {
		if x.cluster != "" {
			continue
		}
		for kind, w := range map[string]*probeStats{reachNode: &x.host, reachEndpoint: &x.endpoint, reachTCP: &x.tcp} {
			n := out[kind]
			switch {
			case w.works():
				n[0]++
			case w.silent():
				n[1]++
			case w.to.IsValid() || kind == reachTCP:
				n[2]++
			}
			out[kind] = n
		}
	}
	return out
}

// CheckName is the name of the check. It does not decide whether this node is ready, because the reason may be on the
// other nodes.
const CheckName = "nodes"

// Faults explains why containers of other nodes cannot be reached, or returns nil. A connected cluster counts only if
// none of its probed nodes can be reached: a single dead node is the concern of its own cluster.
func (r *Prober) Faults(withSilent bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	reached := map[string]bool{}
	for _, x := range r.nodes {
		if x.cluster != "" && x.way.Fault() == probe.None {
			reached[x.cluster] = true
		}
	}
	nodes := map[probe.Fault][]string{}
	for name, x := range r.nodes {
		f := x.way.Fault()
		leftOut := f == probe.Silent && !withSilent
		if f == probe.None || leftOut || reached[x.cluster] {
			continue
		}
		if n, ok := r.cfg.View().Node(name); x.cluster != "" || (ok && !n.Left) { // follow notices a removal only later
			nodes[f] = append(nodes[f], name)
		}
	}
	return probe.Network{TunnelPort: r.cfg.TunnelPort, MTU: r.cfg.MTU(), Native: r.cfg.Native, Encrypted: r.cfg.Encrypted}.Explain(nodes)
}

// Checks implements [component.Checker].
func (r *Prober) Checks() []component.Check {
	return []component.Check{{Name: CheckName, Run: r.check}}
}

// check fails if the way to another node is dead. Before that is certain, it names the nodes that do not answer.
func (r *Prober) check(context.Context) (string, error) {
	if err := r.Faults(true); err != nil {
		return "", err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all, fine := len(r.nodes), 0
	var slowest string
	var lost []string // names of nodes
	for name, x := range r.nodes {
		if x.host.silent() || x.endpoint.silent() {
			lost = append(lost, name)
		}
		if x.host.works() || x.endpoint.works() {
			fine++
		}
		if x.host.works() && (slowest == "" || r.nodes[slowest].host.latency < x.host.latency) {
			slowest = name
		}
	}
	if all == 0 {
		return "there is no other node", nil
	}
	text := fmt.Sprintf("%d of %d other nodes answer", fine, all)
	if fine == 0 {
		text = "the probes are still under way"
	}
	if slowest != "" {
		text += fmt.Sprintf(", the slowest (%s) in %s", slowest, r.nodes[slowest].host.latency.Round(10*time.Microsecond))
	}
	if len(lost) > 0 {
		const most = 8
		slices.Sort(lost)
		more := ""
		if n := len(lost) - most; n > 0 {
			lost, more = lost[:most], fmt.Sprintf(" and %d more", n)
		}
		for i, name := range lost {
			lost[i] = "node " + name
			if !r.nodes[name].host.silent() {
				lost[i] = fmt.Sprintf("endpoint %s of node %s", r.nodes[name].endpoint.endpoint, name)
			}
		}
		text += "; no answer from " + strings.Join(lost, ", ") + more
	}
	return text, nil
}
