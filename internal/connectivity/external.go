package connectivity

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// externalClient says how this machine reaches the node of each server. It is the only client outside the cluster
// that the test has: a pod in the host's network counts as its node.
type externalClient []entrance

// entrance is a node, as this machine reaches it in one IP family.
type entrance struct {
	server *pod
	// node is the address that this machine dials, and seen its own address as it arrives there, after any NAT on the way.
	node, seen netip.Addr
	// gap says why this machine is no external client of the node, and exempt why it is none in this family.
	gap, exempt string
}

func (c externalClient) addresses() (all []netip.Addr) {
	for _, e := range c {
		if e.seen.IsValid() && !slices.Contains(all, e.seen) {
			all = append(all, e.seen)
		}
	}
	return all
}

func (r *run) findExternalClient(ctx context.Context) externalClient {
	servers := r.podsOf(server)
	found := make([]externalClient, len(servers))
	ownNode := r.nodeWith(addressesOfThisMachine()...)
	var running sync.WaitGroup
	for i, s := range servers {
		found[i] = externalClient{{server: s, gap: "this machine is the node " + ownNode + "; run the test outside the cluster"}}
		if ownNode == "" {
			running.Go(func() { found[i] = r.findEntrances(ctx, s) })
		}
	}
	running.Wait()
	return slices.Concat(found...)
}

// addressesOfThisMachine returns none if they cannot be read. The address that a server sees still gives a node away.
func addressesOfThisMachine() (all []netip.Addr) {
	addresses, _ := net.InterfaceAddrs() // see above
	for _, a := range addresses {
		prefix, err := netip.ParsePrefix(a.String())
		if err == nil {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// nodeWith returns the name of a node that has one of some addresses, or "".
func (s *survey) nodeWith(addresses ...netip.Addr) string {
	for _, n := range s.allNodes {
		own := addressesOf(&n, corev1.NodeInternalIP, corev1.NodeExternalIP)
		if slices.ContainsFunc(own, func(a netip.Addr) bool { return slices.Contains(addresses, a) }) {
			return n.Name
		}
	}
	return ""
}

// findEntrances returns an entrance to a server's node for each IP family.
func (r *run) findEntrances(ctx context.Context, s *pod) (found externalClient) {
	candidates := served(s, addressesOf(s.node, corev1.NodeInternalIP, corev1.NodeExternalIP))
	seen := r.dialLocalService(ctx, s, candidates)
	for _, family := range served(s, slices.Clone(s.addresses)) {
		e := entrance{server: s}
		for i, node := range candidates {
			if sameFamily(family)(node) && seen[i].IsValid() {
				e.node, e.seen, e.gap = node, seen[i], r.whyNotExternal(ctx, seen[i])
				break
			}
		}
		if !e.node.IsValid() {
			e.node = r.findKubelet(ctx, s.node, candidates, family)
		}
		if !e.node.IsValid() {
			e.exempt = fmt.Sprintf("this machine does not reach %s over %s", s.node.Name, familyOf(family))
		}
		found = append(found, e)
	}
	if !slices.ContainsFunc(found, func(e entrance) bool { return e.node.IsValid() }) {
		return externalClient{{server: s, gap: "this machine reaches neither a NodePort nor the kubelet of " + s.node.Name}}
	}
	return found
}

func familyOf(a netip.Addr) string {
	if a.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// dialLocalService returns the address that a server sees, for each address of its node. It is zero where nothing answers.
func (r *run) dialLocalService(ctx context.Context, s *pod, addresses []netip.Addr) []netip.Addr {
	seen := make([]netip.Addr, len(addresses))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	for i, node := range addresses {
		running.Go(func() {
			seen[i] = r.ProbeHere(ctx, r.request(mustWork, fromOutside(node, s, s.localService).Probe))[0].Seen
			if seen[i].IsValid() { // the node has the Service, so its other addresses need little more time
				time.AfterFunc(2*r.ConnectTimeout, stop)
			}
		})
	}
	running.Wait()
	return seen
}

// findKubelet returns an address of a family at which a kubelet answers, or zero. That tells a broken NodePort from a
// node that this machine cannot reach at all.
func (r *run) findKubelet(ctx context.Context, n *corev1.Node, addresses []netip.Addr, family netip.Addr) netip.Addr {
	for _, a := range addresses {
		kubelet := netip.AddrPortFrom(a, uint16(n.Status.DaemonEndpoints.KubeletEndpoint.Port))
		request := ProbeRequest{Probes: []Probe{{Kind: Connect, To: kubelet.String()}}, Timeout: r.ConnectTimeout}
		if sameFamily(family)(a) && r.ProbeHere(ctx, request)[0].Problem == "" {
			return a
		}
	}
	return netip.Addr{}
}

// whyNotExternal returns "" if an address is that of no node and no pod.
func (r *run) whyNotExternal(ctx context.Context, seen netip.Addr) string {
	var pods corev1.PodList
	err := r.get(ctx, "/api/v1/pods?fieldSelector="+url.QueryEscape("status.phase=Running,status.podIP="+seen.String()), &pods)
	switch {
	case err != nil:
		return fmt.Sprintf("it is not known whether this machine is a pod: %v", err)
	case len(pods.Items) > 0 || r.nodeWith(seen) != "":
		return fmt.Sprintf("this machine arrives as %s, which is a pod or a node; run the test outside the cluster", seen)
	}
	return ""
}

func fromOutside(node netip.Addr, to *pod, through corev1.Service) connection {
	at := netip.AddrPortFrom(node, nodePortOf(through))
	return connection{to: to, Probe: Probe{Kind: TCP, To: at.String(), Want: to.name}}
}

// externalChecks returns the checks of this machine as a client, without policies and with them.
func (r *run) externalChecks(ctx context.Context, c externalClient) (open, guarded []check) {
	openWithin, openBetween := r.newSpans(externalCheck, "this machine reaches a NodePort")
	within, between := r.newSpans(policyExternalCheck, "an ipBlock admits this machine at a NodePort")
	adopted, err := r.nodesThatAdopt(ctx)
	for _, e := range c {
		for _, s := range r.podsOf(server) {
			open, guarded, service := openBetween, between, s.service
			if s == e.server {
				open, guarded, service = openWithin, within, s.localService
			}
			if e.gap != "" {
				open.gaps, guarded.gaps = append(open.gaps, e.gap), append(guarded.gaps, e.gap)
				continue
			}
			if e.exempt != "" {
				open.exempt, guarded.exempt = append(open.exempt, e.exempt), append(guarded.exempt, e.exempt)
				continue
			}
			one := fromOutside(e.node, s, service)
			open.connections = append(open.connections, one)
			// docs/networking/source-identity.md says when a forwarded client loses its address.
			forwarder := e.server.node.Name
			switch {
			case !e.seen.IsValid():
				guarded.gaps = append(guarded.gaps, one.String()+" is not tried, since the address of this machine is not known there")
			case s == e.server:
				guarded.connections = append(guarded.connections, one)
			case !r.hasAgent(forwarder):
				guarded.gaps = append(guarded.gaps, noAgent(forwarder))
			case r.leavesServices(forwarder):
				guarded.exempt = slices.Insert(guarded.exempt, 0, "kube-proxy on "+forwarder+" replaces the address of a client that it forwards")
			case err != nil:
				guarded.gaps = append(guarded.gaps, err.Error())
			case adopted[forwarder] || adopted[s.node.Name]:
				guarded.exempt = slices.Insert(guarded.exempt, 0, "the chained CNI may replace the address of a client that "+forwarder+" forwards")
			default:
				guarded.connections = append(guarded.connections, one)
			}
		}
	}
	return r.spans(openWithin, openBetween), r.spans(within, between)
}
