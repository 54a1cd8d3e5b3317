package replay

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// The code in seen*.go reduces the flows of each node to the kinds of connections that policies can tell apart, and joins
// those of all nodes for package suggest. It also lists the open connections.

// node collects the connections of one node.
type node struct {
	answer      *varvev1.SuggestNodeResponse
	view        fsm.View              // the newest
	adopted     map[netip.Addr]uint32 // identities; flows from before the adoption have only an address
	parties     map[end]uint32
	connections map[seenConnection]*varvev1.SeenConnection
	lacks       *varvev1.FlowGap // the connections that the answer leaves out
}

// maxConnections limits the kinds of connections in a node's answer. Each client outside is a kind.
const maxConnections = 50_000

// end is a party. Only one field is set, but a name comes with its address, and so does
// the host at an address that each node has.
type end struct {
	labels, entity, name string
	addr                 netip.Addr
}

type seenConnection struct {
	from, to uint32
	protocol uint8
	port     uint16
	dns      string
	requests [2]string
}

// SeenConnections returns each kind of connection in a node's record once. view is the newest. With a
// namespace, it returns only the connections with an end in it. The coverage has only a gap for those that it cannot list.
func SeenConnections(
	ctx context.Context, a *audit.Auditor, q audit.NodeQuery, view fsm.View, namespace string,
) (*varvev1.SuggestNodeResponse, error) {
	n := &node{
		answer:      new(varvev1.SuggestNodeResponse),
		view:        view,
		lacks:       &varvev1.FlowGap{FromUnixNs: q.ToNS, ToUnixNs: q.FromNS},
		adopted:     map[netip.Addr]uint32{},
		parties:     map[end]uint32{},
		connections: map[seenConnection]*varvev1.SeenConnection{},
	}
	for e := range view.Endpoints() {
		if e.Adopted && (e.Node == q.Node || !e.Private()) {
			n.adopted[e.IPv4], n.adopted[e.IPv6] = e.Identity, e.Identity
		}
	}
	delete(n.adopted, netip.Addr{})
	q.Record, q.Open = usefulFlows{q.Record, namespace, n.lacks, q.FromNS}, usefulOpen(q.Open, view, q.Node, namespace)
	err := a.Connections(ctx, q, n.add)
	if len(n.connections) >= maxConnections {
		n.lacks.FromUnixNs, n.lacks.ToUnixNs = q.FromNS, q.ToNS
	}
	if n.lacks.Overflowed > 0 {
		n.answer.Coverage = &varvev1.NodeCoverage{Gaps: []*varvev1.FlowGap{n.lacks}}
	}
	return n.answer, err
}

// usefulFlows is a record without the flows that cannot add to a suggestion.
type usefulFlows struct {
	record    flows.Recording
	namespace string
	lacks     *varvev1.FlowGap
	fromNS    int64 // of the period; DNS queries are also read before it
}

// needsSeveralRules reports whether the rule for the example of a summary's row may not allow all its connections.
func needsSeveralRules(f *flows.Flow) bool {
	named := flows.VariesPort | flows.VariesNames
	if f.SrcName == "" {
		named |= flows.VariesSrc
	}
	if f.DstName == "" && len(f.DstNames) == 0 {
		named |= flows.VariesDst
	}
	return f.Spread.Varies&named != 0 && (f.Verdict != flows.Dropped || f.SrcName != "")
}

// Read implements [flows.Recording].
func (u usefulFlows) Read(ctx context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	had := map[flows.Key]bool{}
	return u.record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
		switch atServer := f.Direction == abi.Ingress; {
		case f.Verdict == flows.Dropped && (!atServer || !f.Reason.ByPolicy()):
			return nil
		case !hasEndIn(&f.Key, u.namespace):
			return nil
		case atServer && f.DstIdentity == abi.IdentityHost, !atServer && f.SrcIdentity == abi.IdentityHost:
			return nil // a node's own policy has judged it. To a workload at the other end, this node is not "host"
		case f.Request.Protocol != "" && f.Verdict == flows.Dropped:
			return nil
		case f.Request.IsDNS():
			if err := flow(f); err != nil {
				return err
			}
		}
		if needsSeveralRules(f) && fromNS >= u.fromNS {
			u.lacks.FromUnixNs = max(fromNS, min(u.lacks.FromUnixNs, f.FirstNS))
			u.lacks.ToUnixNs = min(toNS, max(u.lacks.ToUnixNs, f.LastNS))
			u.lacks.Overflowed += f.Count - 1
		}
		// A request stands for its connection, which may be older than the period.
		c := *f
		c.Request = flows.Request{}
		if f.DstName == "" { // the names of an address change with time
			return flow(&c)
		}
		kind := c.Key
		kind.Dst, kind.DstName = (netip.Addr{}), workload.NameOf(f.DstName)
		if f.SrcName != "" {
			kind.Src, kind.SrcName = netip.Addr{}, workload.NameOf(f.SrcName)
		}
		if had[kind] {
			return nil
		}
		if len(had) == maxConnections {
			clear(had)
		}
		had[kind] = true
		return flow(&c)
	}, gap)
}

func (n *node) add(c *audit.Connection) {
	if c.DNSRules != nil && len(c.DNSRules) == 0 {
		return // the proxy has refused each query
	}
	lacksLabels := c.SrcLabels == nil || c.DstLabels == nil
	if (lacksLabels && len(n.connections) >= maxConnections) || len(n.connections) >= 2*maxConnections {
		n.lacks.Overflowed++
		return
	}
	key := seenConnection{
		from:     n.party(c.SrcLabels, c.SrcIdentity, c.Src, ""),
		protocol: c.Protocol,
		port:     c.Port,
		dns:      strings.Join(c.DNSRules, " "),
	}
	for d, rules := range c.Requests {
		if rules != nil {
			key.requests[d] = rules.Text()
		}
	}
	names := slices.DeleteFunc(c.DstNames, func(name string) bool { return !policy.CheckFQDNSchema(name, "") })
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		key.to = n.party(c.DstLabels, c.DstIdentity, c.Dst, strings.TrimSuffix(name, "."))
		x := n.connections[key]
		if x == nil {
			x = &varvev1.SeenConnection{
				From:            key.from,
				To:              key.to,
				Protocol:        strings.ToUpper(policy.ProtocolName(c.Protocol)),
				Port:            uint32(c.Port),
				DnsRules:        c.DNSRules,
				EgressRequests:  key.requests[policy.Egress],
				IngressRequests: key.requests[policy.Ingress],
			}
			n.connections[key], n.answer.Connections = x, append(n.answer.Connections, x)
		}
		x.LeftClient = x.LeftClient || !c.AtServer
		x.ReachedServer = x.ReachedServer || (c.AtServer && c.Allowed)
		x.Refused = x.Refused || !c.Allowed
	}
}

// party returns the index of one end of a connection. Without labels, the identity is looked up in the newest state.
func (n *node) party(labels policy.Labels, identity uint32, addr netip.Addr, name string) uint32 {
	for _, number := range []uint32{identity, n.adopted[addr]} {
		if id, ok := n.view.Identity(number); ok && labels == nil {
			labels = id.Labels
		}
	}
	key := end{entity: audit.Entity(identity)}
	switch {
	case labels != nil:
		key = end{labels: labels.String()}
	case key.entity == "" && addr.IsUnspecified() && identity == abi.IdentityWorld: // the client of an open connection is not known
		key.entity = "world"
	case key.entity == "":
		key = end{addr: addr, name: name}
	case identity == abi.IdentityHost && onEachNode(n.view, addr):
		key.addr = addr
	}
	i, known := n.parties[key]
	if known {
		return i
	}
	p := &varvev1.SeenParty{Entity: key.entity, DnsName: key.name}
	if labels != nil {
		w := audit.Workload(labels, n.view.Cluster())
		p.Namespace, p.Labels = w.Namespace, w.Labels
	} else if key.addr.IsValid() {
		p.Cidr = netip.PrefixFrom(addr, addr.BitLen()).String()
	}
	i = uint32(len(n.answer.Parties))
	n.parties[key], n.answer.Parties = i, append(n.answer.Parties, p)
	return i
}

// SeenCluster joins the connections of all nodes. The zero value is empty.
type SeenCluster struct {
	connections map[namedConnection]*joined
}

type namedConnection struct {
	from, to, protocol string
	port               uint32
}

type joined struct {
	// flows has one flow for each set of rules for its content.
	flows                  map[string]suggest.Flow
	left, reached, refused bool
}

// Add adds the answer of a node.
func (c *SeenCluster) Add(answer *varvev1.SuggestNodeResponse) {
	if c.connections == nil {
		c.connections = map[namedConnection]*joined{}
	}
	parties, names := make([]suggest.Party, len(answer.Parties)), make([]string, len(answer.Parties))
	for i, p := range answer.Parties {
		switch {
		case p.DnsName != "":
			parties[i].DNSName = p.DnsName
		case p.Entity == "" && p.Cidr == "":
			parties[i].Workload = &suggest.Workload{Namespace: p.Namespace, Labels: p.Labels}
		default:
			parties[i] = suggest.Party{Entity: p.Entity, CIDR: p.Cidr}
		}
		names[i] = partyName(parties[i])
	}
	for _, x := range answer.Connections {
		if int(max(x.From, x.To)) >= len(parties) {
			continue
		}
		key := namedConnection{names[x.From], names[x.To], x.Protocol, x.Port}
		j := c.connections[key]
		if j == nil {
			j = &joined{flows: map[string]suggest.Flow{}}
			c.connections[key] = j
		}
		j.left, j.reached, j.refused = j.left || x.LeftClient, j.reached || x.ReachedServer, j.refused || x.Refused
		if x.LeftClient || x.ReachedServer {
			f := suggest.Flow{From: parties[x.From], To: parties[x.To], Protocol: x.Protocol, Port: x.Port}
			f.From.Only, f.To.Only = contentOf(x.DnsRules, x.EgressRequests), contentOf(nil, x.IngressRequests)
			j.flows[fmt.Sprint(x.DnsRules, x.EgressRequests, "\x00", x.IngressRequests)] = f
		}
	}
}

func partyName(p suggest.Party) string {
	return fmt.Sprintf("%q %q %q %q", cmp.Or(p.Workload, new(suggest.Workload)), p.Entity, p.CIDR, p.DNSName)
}

// contentOf converts the rules of a [varvev1.SeenConnection]; nil if there are none.
func contentOf(dns []string, requests string) *suggest.Content {
	out := new(suggest.Content)
	for _, text := range dns {
		if text != "." {
			text = strings.TrimSuffix(text, ".")
		}
		if strings.Contains(text, "*") {
			out.DNS = append(out.DNS, suggest.Name{Pattern: text})
		} else {
			out.DNS = append(out.DNS, suggest.Name{Name: text})
		}
	}
	if len(dns) > 0 {
		return out
	}
	rules, err := policy.ParseL7Rules(requests)
	if err != nil { // the text is empty
		return nil
	}
	for _, name := range rules.ServerNames {
		out.ServerNames = append(out.ServerNames, strings.TrimSuffix(name, "."))
	}
	for _, r := range rules.HTTP {
		rule := suggest.HTTPRule{Method: r.Method, Path: r.Path, Host: r.Host}
		for _, h := range r.Headers {
			rule.Headers = append(rule.Headers, headerOf(h))
		}
		out.HTTP = append(out.HTTP, rule)
	}
	return out
}

// Suggest returns policies in YAML that allow the connections that have worked: those that a server's ingress let in,
// and those that left a client and that no server refused. With a namespace, it returns only the policies there.
func (c *SeenCluster) Suggest(view fsm.View, namespace string) (*varvev1.SuggestResponse, error) {
	var worked []suggest.Flow
	var cut []string
	for key, j := range c.connections {
		if !j.reached && (!j.left || j.refused) {
			continue
		}
		for _, f := range j.flows {
			if protocol, ok := policy.ParseProtocol(f.Protocol); ok {
				cut = append(cut, cutWarnings(f, protocol)...)
				continue
			}
			if later, ok := c.moved(key, f); ok {
				worked = append(worked, later)
			}
			worked = append(worked, withoutAddress(f))
		}
	}
	var known []suggest.Workload
	for id := range view.Identities() {
		if id.Refs > 0 {
			known = append(known, audit.Workload(id.Labels, view.Cluster()))
		}
	}
	var text bytes.Buffer
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	out := new(varvev1.SuggestResponse)
	policies, warnings := suggest.WithWarnings(withCanaries(view, worked), known)
	for _, p := range policies {
		if warning := warnings[p.Metadata]; warning != "" {
			// Other policies name the same pods as peers, so this matters in every namespace.
			out.Warnings = append(out.Warnings, fmt.Sprintf("the selector of %s/%s: %s", p.Metadata.Namespace, p.Metadata.Name, warning))
		}
		if namespace != "" && p.Metadata.Namespace != namespace {
			continue
		}
		if err := enc.Encode(p); err != nil {
			return nil, fmt.Errorf("policy %s: %w", p.Metadata.Name, err)
		}
	}
	slices.Sort(cut)
	out.Warnings = append(out.Warnings, slices.Compact(cut)...)
	out.Manifest = text.String()
	return out, nil
}

// cutWarnings names the workloads of a flow whose protocol has no ports.
func cutWarnings(f suggest.Flow, protocol uint8) (warnings []string) {
	for _, w := range []*suggest.Workload{f.From.Workload, f.To.Workload} {
		if w == nil {
			continue
		}
		var labels []string
		for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
			labels = append(labels, key+"="+w.Labels[key])
		}
		warnings = append(warnings, fmt.Sprintf("the pods {%s} in %s use the protocol %s, which any policy that selects them closes",
			strings.Join(labels, ", "), w.Namespace, policy.PortlessText(protocol)))
	}
	return warnings
}

// headerOf returns the item that compiles to a header.
func headerOf(h policy.HTTPHeader) suggest.Header {
	namespace, name, fromSecret := strings.Cut(h.Secret, "/")
	if !fromSecret {
		return suggest.Header{Mismatch: h.Mismatch, Name: h.Name, Value: h.Value}
	}
	secret := map[string]string{"namespace": namespace, "name": name}
	return suggest.Header{Mismatch: h.Mismatch, Name: h.Name, Value: h.Fallback, Secret: secret}
}
