package connectivity

import (
	"net"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// connection is a probe with its two ends.
type connection struct {
	from *pod // nil means this machine
	to   *pod // nil if the server is no pod of the test
	Probe
}

// check is one line of the report.
type check struct {
	name string
	// claim is what holds if all connections do what they should.
	claim       string
	connections []connection
	// gaps say which connections cannot be tried, and exempt which ones need not work.
	gaps, exempt []string
}

// route returns the connections from one pod to another.
type route func(from, to *pod) []connection

const (
	oneNode = "only one node is ready; give --single-node if that is intended"
	noDNS   = "kube-system has no Service kube-dns, and none with the label k8s-app=kube-dns"
)

// openChecks are those without policies.
func (r *run) openChecks() []check {
	return slices.Concat(
		r.bySpan(podToPodCheck, "pods reach each other", client, server, toPod),
		r.bySpan(clusterIPCheck, "pods reach a ClusterIP", client, server, toClusterIP),
		r.bySpan(nodePortCheck, "pods reach a NodePort", client, server, toNodePort),
		[]check{r.resolving(dnsCheck, "pods resolve the name of a Service", ""), r.leaving()},
	)
}

// denialChecks are the connections that the policies must stop.
func (r *run) denialChecks() []check {
	return slices.Concat(
		r.bySpan(denyIngressCheck, "an ingress policy stops what worked before", stranger, server, toPod, toClusterIP),
		r.bySpan(denyEgressCheck, "an egress policy stops what worked before", client, stranger, toPod, toClusterIP),
	)
}

// policyChecks are all checks of pods with policies.
func (r *run) policyChecks() []check {
	// The rule allows only the Service's pods, so the query must not go to a cache on the node.
	dnsServer := ""
	if r.dns != nil {
		dnsServer = net.JoinHostPort(r.dns.Spec.ClusterIP, "53")
	}
	dns := r.resolving(allowDNSCheck, "the usual egress rule allows the DNS Service", dnsServer)
	if r.dns != nil && len(r.dns.Spec.Selector) == 0 {
		dns = check{name: allowDNSCheck, exempt: []string{"the DNS Service selects no pods"}}
	}
	return slices.Concat(
		r.denialChecks(),
		r.bySpan(allowCheck, "the policies allow the selected pods", client, server, toPod),
		r.bySpan(allowServiceCheck, "the policies allow the selected pods at their ClusterIP", client, server, toClusterIP),
		[]check{dns},
	)
}

// bySpan returns a check within a node, and one between nodes. Each has both nodes as the client's.
func (r *run) bySpan(name, claim string, from, to role, routes ...route) []check {
	within, between := r.newSpans(name, claim)
	for _, source := range r.podsOf(from) {
		for _, destination := range r.podsOf(to) {
			c := between
			if source.node == destination.node {
				c = within
			}
			for _, route := range routes {
				found := route(source, destination)
				if len(found) == 0 {
					c.gaps = append(c.gaps, source.name+" has no address of an IP family at which it could reach "+destination.name)
				}
				c.connections = append(c.connections, found...)
			}
		}
	}
	return r.spans(within, between)
}

func (r *run) newSpans(name, claim string) (within, between *check) {
	within, between = &check{name: name + string(withinNode), claim: claim}, &check{name: name + string(betweenNodes), claim: claim}
	if len(r.nodes) == 1 {
		between.gaps = []string{oneNode}
	}
	return within, between
}

func (r *run) spans(within, between *check) []check {
	if r.SingleNode {
		return []check{*within}
	}
	return []check{*within, *between}
}

func toPod(from, to *pod) []connection {
	return connect(from, to, to.addresses, ProbePort, TCP, UDP)
}

func toClusterIP(from, to *pod) []connection {
	return connect(from, to, parseAddresses(to.service.Spec.ClusterIPs...), servicePort, TCP, UDP)
}

func toNodePort(from, to *pod) []connection {
	return connect(from, to, served(to, addressesOf(to.node, corev1.NodeInternalIP)), nodePortOf(to.service), TCP)
}

// connect returns a connection of each kind, for each IP family that both pods have. It takes the first address of a family.
func connect(from, to *pod, addresses []netip.Addr, port uint16, kinds ...ProbeKind) (all []connection) {
	for _, own := range from.addresses {
		i := slices.IndexFunc(addresses, sameFamily(own))
		if i < 0 || !slices.ContainsFunc(to.addresses, sameFamily(own)) {
			continue
		}
		for _, kind := range kinds {
			at := netip.AddrPortFrom(addresses[i], port)
			all = append(all, connection{from, to, Probe{Kind: kind, To: at.String(), Want: to.name}})
		}
	}
	return all
}

func sameFamily(a netip.Addr) func(netip.Addr) bool {
	return func(b netip.Addr) bool { return a.Is4() == b.Is4() }
}

// served returns those addresses of a node whose family a pod and its Service have.
func served(p *pod, addresses []netip.Addr) []netip.Addr {
	clusterIPs := parseAddresses(p.service.Spec.ClusterIPs...)
	return slices.DeleteFunc(addresses, func(a netip.Addr) bool {
		return !slices.ContainsFunc(clusterIPs, sameFamily(a)) || !slices.ContainsFunc(p.addresses, sameFamily(a))
	})
}

func nodePortOf(s corev1.Service) uint16 { return uint16(s.Spec.Ports[0].NodePort) }

func addressesOf(n *corev1.Node, types ...corev1.NodeAddressType) (all []netip.Addr) {
	for _, a := range n.Status.Addresses {
		if slices.Contains(types, a.Type) {
			all = append(all, parseAddresses(a.Address)...)
		}
	}
	return all
}

// parseAddresses leaves out what is no address.
func parseAddresses(texts ...string) (all []netip.Addr) {
	for _, text := range texts {
		address, err := netip.ParseAddr(text)
		if err == nil {
			all = append(all, address)
		}
	}
	return all
}

// resolving returns a check in which each client looks up a Service of the test. dnsServer is that of [Probe].
func (r *run) resolving(name, claim, dnsServer string) check {
	if r.dns == nil {
		return check{name: name, gaps: []string{noDNS}}
	}
	service := r.podsOf(server)[0].service
	return r.fromClients(name, claim, Probe{Kind: DNS, To: dnsServer, Name: service.Name, Want: service.Spec.ClusterIP})
}

func (r *run) leaving() check {
	claim := "pods reach " + r.outside
	switch {
	case r.outside == "":
		return check{name: outsideCheck, gaps: []string{"the API server publishes no address; give --external-target"}}
	case r.ExternalTarget == "":
		claim = "pods reach the API server at " + r.outside + "; --external-target tests another host"
	}
	return r.fromClients(outsideCheck, claim, Probe{Kind: Connect, To: r.outside})
}

func (r *run) fromClients(name, claim string, p Probe) check {
	c := check{name: name, claim: claim}
	for _, source := range r.podsOf(client) {
		c.connections = append(c.connections, connection{from: source, Probe: p})
	}
	return c
}

// chosen returns the checks that the user has asked for.
func (r *run) chosen(checks []check) []check {
	return slices.DeleteFunc(slices.Clone(checks), func(c check) bool { return !r.Filter.Has(c.name) })
}

// connectionsOf returns each connection once.
func connectionsOf(lists ...[]check) (all []connection) {
	for _, c := range slices.Concat(lists...) {
		for _, one := range c.connections {
			if !slices.Contains(all, one) {
				all = append(all, one)
			}
		}
	}
	return all
}
