package timeline

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// PeerKind says what a [Peer] is. The words are part of the API.
type PeerKind string

// The kinds of peers.
const (
	Workload PeerKind = "workload"
	// OwnNode is the node of each pod at the other end, and OtherNodes are all its other nodes.
	OwnNode    PeerKind = "host"
	OtherNodes PeerKind = "remote-node"
	// Node is one node, for the pods of other nodes.
	Node PeerKind = "node"
	// CIDR has only addresses outside the cluster.
	CIDR PeerKind = "cidr"
	// DNSName is a name or a pattern, with the addresses that the client has learned for it.
	DNSName PeerKind = "dns-name"
)

// Peer is one end of a [Link].
type Peer struct {
	Kind PeerKind
	Name string
	// Except has the CIDRs within the peer that the row is not about, separated by spaces.
	Except string
	// ClusterWide says of a DNS name that only cluster-wide policies have it.
	ClusterWide bool
}

// ViaKind says how connections get to their server. The words are part of the API.
type ViaKind string

// The ways to a server.
const (
	// Direct is for peers in the cluster, also if they dial a Service.
	Direct ViaKind = ""
	// Route is for a client outside that dials the pod's own address. That needs a route to the pod.
	Route        ViaKind = "route"
	ClusterIP    ViaKind = "cluster-ip"
	LoadBalancer ViaKind = "load-balancer"
	ExternalIP   ViaKind = "external-ip"
	NodePort     ViaKind = "node-port"
	HostPort     ViaKind = "host-port"
)

// Via is what a client outside dials.
type Via struct {
	Kind    ViaKind
	Service fsm.ServiceRef
	Addr    netip.Addr // not valid for the ports of nodes
	Port    uint16
}

// Link is one way from a peer to another.
type Link struct {
	From, To Peer
	Via      Via
}

func (l Link) compare(o Link) int {
	return cmp.Or(l.To.compare(o.To), l.From.compare(o.From), cmp.Compare(l.Via.Kind, o.Via.Kind),
		cmp.Compare(l.Via.Service.String(), o.Via.Service.String()), l.Via.Addr.Compare(o.Via.Addr), cmp.Compare(l.Via.Port, o.Via.Port))
}

// peerOrder has the peers outside first, since they matter most.
var peerOrder = []PeerKind{CIDR, DNSName, Workload, Node, OtherNodes, OwnNode}

func (p Peer) compare(o Peer) int {
	kinds := cmp.Compare(slices.Index(peerOrder, p.Kind), slices.Index(peerOrder, o.Kind))
	return cmp.Or(kinds, cmp.Compare(p.Name, o.Name), cmp.Compare(p.Except, o.Except))
}

// Stamp is a state of the log.
type Stamp struct {
	Revision log.Revision
	// Cause is the event of the revision's atomic group that has made the difference. It is 0 at the beginning of the period.
	Cause  log.Revision
	TimeNS int64
}

func (s Stamp) causedBy(cause log.Revision) Stamp {
	s.Cause = cause
	return s
}

// Period has the states from one up to another, without that. Until is zero if it has not ended.
type Period struct{ From, Until Stamp }

// Lasts reports whether the period has not ended.
func (p Period) Lasts() bool { return p.Until == Stamp{} }

// Has reports whether the state at a revision is in the period.
func (p Period) Has(at log.Revision) bool {
	return p.From.Revision <= at && (p.Lasts() || at < p.Until.Revision)
}

// Row says that some pod or address of a peer could connect to some pod or address of another.
type Row struct {
	Link
	Ports  []verdict.PortRange // of the server; sorted, and they do not touch
	Limits verdict.Limits
	// Opened and Closed are the row's period. Closed is zero if it is still open.
	Opened, Closed Stamp
	// Rules are those that allowed the connections when the row opened, sorted.
	Rules []verdict.Rule
	// Nodes had the pods of both ends when a change closed the row, and are sorted. There are none if the last pod has gone.
	Nodes []string

	presences []*presence
}

// Compare sorts rows by their link, and then by time.
func (r *Row) Compare(o *Row) int {
	return cmp.Or(r.compare(o.Link), cmp.Compare(r.Opened.Revision, o.Opened.Revision), r.Ports[0].Compare(o.Ports[0]))
}

// Period returns the row's period.
func (r *Row) Period() Period { return Period{r.Opened, r.Closed} }

// Pauses returns the times within the row in which one of its ends had no pod, or its Service no backend there.
func (r *Row) Pauses() []Period {
	var all, merged []Period
	for _, p := range r.presences {
		for _, pause := range p.pauses {
			if r.Period().Has(pause.From.Revision) {
				all = append(all, pause)
			}
		}
	}
	slices.SortFunc(all, func(a, b Period) int { return cmp.Compare(a.From.Revision, b.From.Revision) })
	for _, pause := range all {
		last := len(merged) - 1
		switch {
		case last < 0 || merged[last].Until.Revision < pause.From.Revision:
			merged = append(merged, pause)
		case merged[last].Until.Revision < pause.Until.Revision:
			merged[last].Until = pause.Until
		}
	}
	return merged
}
