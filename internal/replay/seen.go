package replay

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// The code in seen*.go reduces the flows of each node to the kinds of connections that policies can tell apart, and joins
// those of all nodes for package intent. It also lists the open connections.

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
	kinds := flowKinds{pass: flow, sums: map[flows.Key]*flows.Flow{}}
	err := u.record.Read(ctx, fromNS, toNS, func(f *flows.Flow) error {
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
		return kinds.add(&c)
	}, gap)
	if err != nil {
		return err
	}
	return kinds.flush()
}

// flowKinds adds up the flows between the same two workloads. The first one stands for all.
type flowKinds struct {
	pass func(*flows.Flow) error
	sums map[flows.Key]*flows.Flow
}

// add keeps f.
func (k flowKinds) add(f *flows.Flow) error {
	kind := f.Key
	kind.Dst, kind.DstName = netip.Addr{}, workload.NameOf(f.DstName)
	if f.SrcName != "" {
		kind.Src, kind.SrcName = netip.Addr{}, workload.NameOf(f.SrcName)
	}
	if sum := k.sums[kind]; sum != nil {
		sum.Count, sum.LastNS = sum.Count+f.Count, max(sum.LastNS, f.LastNS)
		sum.Replies.Add(&f.Replies)
		return nil
	}
	k.sums[kind] = f
	if len(k.sums) == maxConnections {
		return k.flush()
	}
	return nil
}

func (k flowKinds) flush() error {
	defer clear(k.sums)
	for _, f := range slices.SortedFunc(maps.Values(k.sums), func(a, b *flows.Flow) int { return cmp.Compare(a.FirstNS, b.FirstNS) }) {
		if err := k.pass(f); err != nil {
			return err
		}
	}
	return nil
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
		addEvidence(x, c)
	}
}

func addEvidence(x *varvev1.SeenConnection, c *audit.Connection) {
	if x.LastUnixNs == 0 {
		x.FirstUnixNs = c.FirstNS
	}
	x.FirstUnixNs, x.LastUnixNs = min(x.FirstUnixNs, c.FirstNS), max(x.LastUnixNs, c.LastNS)
	x.Answered, x.Failed = x.Answered || c.Answered, x.Failed || c.Failed
	if c.AtServer {
		x.CountAtServer += c.Count
	} else {
		x.CountAtClient += c.Count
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
		w := workload.OfLabels(labels, n.view.Cluster())
		p.Namespace, p.Labels = w.Namespace, w.Labels
	} else if key.addr.IsValid() {
		p.Cidr = netip.PrefixFrom(addr, addr.BitLen()).String()
	}
	i = uint32(len(n.answer.Parties))
	n.parties[key], n.answer.Parties = i, append(n.answer.Parties, p)
	return i
}

// onEachNode reports whether an address of a node stands for the own node of any pod, as that of a DNS cache does.
func onEachNode(view fsm.View, addr netip.Addr) bool {
	owners := 0
	for n := range view.Nodes() {
		if !n.Left && slices.Contains(n.LocalAddresses, addr) {
			owners++
		}
	}
	return owners > 1 || addr.IsLinkLocalUnicast()
}
