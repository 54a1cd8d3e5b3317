// Package fsm computes the state from the log. State.Apply is a pure function of the state
// and the event. So the same events give the same state, identities and digests on every
// node, no matter how they are batched, and after every restart.
//
// Apply the bytes of each event in order, and read the state through a View:
//
//	state := fsm.New("default")
//	record, _, err := state.Apply(encoded)
//	_, exists := state.View().Namespace("shop")
package fsm

import (
	"crypto/ed25519"
	"maps"
	"math"
	"net/netip"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// EndpointRef names an endpoint.
type EndpointRef struct {
	Namespace string
	Name      string
}

// ParseEndpointRef reads "NAMESPACE/NAME", which String writes. The namespace of another
// cluster's endpoint has a slash itself. Without a slash, the namespace is empty.
func ParseEndpointRef(s string) EndpointRef {
	at := strings.LastIndex(s, "/")
	return EndpointRef{Namespace: s[:max(at, 0)], Name: s[at+1:]}
}

// Endpoint is the interface of a workload. Rows in a View are immutable.
type Endpoint struct {
	Ref         EndpointRef
	Incarnation uint64
	Node        string
	// ID is unique on its node, and never used again.
	ID       uint32
	Identity uint32
	// Labels are those of the workload. The identity also has labels of the namespace.
	Labels         map[string]string
	ServiceAccount string
	IPv4, IPv6     netip.Addr // the zero Addr if there is none
	MAC            [6]byte
	NamedPorts     []NamedPort // sorted by name, protocol
	HostPorts      []HostPort  // they never change
	// AuditMode lets packets pass that policies would drop, and reports them.
	AuditMode bool
	// These matter only to the node itself; no table has them.
	HostInterface, ContainerInterface, Netns, NetnsID string
	MTU                                               uint16 // 0: the agent's default
	BigTCP                                            bool   // false: the agent's default
	SockOps                                           eventpb.SockOps
	IngressBandwidth, EgressBandwidth                 uint64 // bits a second; 0: no limit
	// ContainerID is the runtime's name for the container, and CNINetwork the name of the
	// network, if a container runtime asked for the endpoint through CNI.
	ContainerID, CNINetwork string
	// WorkloadUID is the UID of the Workload that has the endpoint; "" if no orchestrator
	// started it.
	WorkloadUID string
	// Adopted says that somebody else, such as Docker, made the interface and manages its
	// addresses and routes. Routed says that other nodes can reach it at these addresses.
	Adopted, Routed bool
	// NoInterface says that the endpoint's node has found that its interface is gone.
	NoInterface bool

	Created          log.Revision // of this incarnation
	Revision         log.Revision // of the last change, including a new identity
	IdentityRevision log.Revision // the event that gave it its identity
}

// Workload is a container or pod as an orchestrator describes it. The endpoint of the
// workload gets these labels, service account and ports.
type Workload struct {
	Ref            EndpointRef
	UID            string
	Labels         map[string]string
	ServiceAccount string
	NamedPorts     []NamedPort // sorted by name, protocol
	Revision       log.Revision
}

// NamedPort is a name for a port of one protocol.
type NamedPort struct {
	Name     string // lower case
	Protocol uint8  // IP protocol number
	Port     uint16
}

// Identity is a set of labels that some endpoint has, or had recently.
type Identity struct {
	ID       uint32
	Labels   policy.Labels
	Refs     int          // number of endpoints that have it
	Revision log.Revision // of the event that allocated it
	// ReleasedRevision and ReleasedTimeNS say when Refs became 0; 0 while in use.
	ReleasedRevision log.Revision
	ReleasedTimeNS   int64
}

// Remote reports whether the identity belongs to workloads of another cluster.
func (i *Identity) Remote() bool { return i.ID > maxIdentity }

// Namespace has the labels that its endpoints inherit.
type Namespace struct {
	Name     string
	Labels   map[string]string
	Revision log.Revision
}

// Node is a member of the cluster.
type Node struct {
	Name          string
	Addresses     []netip.Addr
	EndpointCIDRs []netip.Prefix
	AddedRanges   int // how many of EndpointCIDRs, at its end, it got from NodeRangeAdded events
	KubeAPIServer bool
	AuditMode     bool // audit mode for all endpoints of the node
	Enforcement   Enforcement
	Left          bool
	// JournalSeq is the highest sequence number of the node's own facts that was applied.
	JournalSeq uint64
	// DNSSeq is the same for facts of its DNS proxy, which have their own numbers.
	DNSSeq uint64
	// NextEndpointID is the id that its next endpoint gets.
	NextEndpointID uint32
	// Keys are the keys with which it has signed heads of the log. The last one is in use.
	// Only the newest keys are kept.
	Keys []NodeKey
	// ServerID is the machine that has this node's name; "" in logs of earlier versions.
	ServerID    string
	PeerAddress string // "HOST:PORT" at which other nodes reach it
	Version     string // version of varve on the node
	Zone        string
	Worker      bool // it never votes
	// TunnelAddresses are the addresses at which it receives tunnel packets, at most one of
	// each family.
	TunnelAddresses []netip.Addr
	// Labels are those that its agent reports. Policies for nodes select nodes by
	// AllLabels.
	Labels map[string]string
	// OrchestratorLabels are those that the orchestrator gives to the machine.
	OrchestratorLabels map[string]string
	// Native says that it also receives packets of other nodes' endpoints outside of the
	// tunnel.
	Native bool
	// LBMode is as in [eventpb.NodeJoined].
	LBMode string
	// LocalAddresses are further addresses of the machine. They are the host on this node. Several nodes
	// may have the same one. Other nodes know them only with [CorrectionExactPeers].
	LocalAddresses []netip.Addr
	// Gateways are the next hops of its default routes. Pools leave them out.
	Gateways []netip.Addr
	// Settings are as in [eventpb.NodeJoined].
	Settings []string
	// Encryption is nil if the node does not encrypt what it sends to other nodes. Changes
	// of Encryption and OrchestratorLabels do not change Revision.
	Encryption *Encryption
	Revision   log.Revision
}

// AllLabels are the labels by which policies for nodes select the node. If a label is in
// both maps, the one from its agent wins.
func (n *Node) AllLabels() map[string]string {
	all := maps.Clone(n.OrchestratorLabels)
	if all == nil {
		return n.Labels
	}
	maps.Copy(all, n.Labels)
	return all
}

// PeerLabels returns the labels by which rules select the node as a peer. If the orchestrator gives it labels, its
// own do not count: with them it could admit itself.
func (n *Node) PeerLabels() map[string]string {
	if len(n.OrchestratorLabels) > 0 {
		return n.OrchestratorLabels
	}
	return n.Labels
}

// NodeKey is the public half of a key with which a node signs, starting at a revision.
type NodeKey struct {
	Key      [ed25519.PublicKeySize]byte
	Revision log.Revision
}

// Rewind is a revision at which the log continued from an older copy of itself. The
// revisions from Revision to Known had belonged to other events before.
type Rewind struct {
	Revision log.Revision // of the event that records the rewind
	Node     string
	Known    log.Revision
	TimeNS   int64 // effective time of the event
}

// Name is a DNS name that an endpoint has asked for, with the addresses from the answer. It
// is removed together with its endpoint.
type Name struct {
	Endpoint  EndpointRef
	Name      string        // lower case, ending with a dot
	Addresses []NameAddress // ascending, not empty
	Chain     []string      // the names that led to the addresses, by the last answer
	Revision  log.Revision
}

// NameAddress is an address of a name.
type NameAddress struct {
	Addr netip.Addr
	// ExpiresNS is when new connections to the address are no longer allowed because of the
	// name, in nanoseconds since the Unix epoch. The row stays until an event removes it.
	// UntilClosed means that the address stays open until that event.
	ExpiresNS int64
	Revision  log.Revision // of the event that set the expiry
}

// UntilClosed is the expiry of an address that stays open until an event closes it.
const UntilClosed = math.MaxInt64

// Policy is a policy in force. Its peers that are services or groups are replaced by their
// endpoints or addresses.
type Policy struct {
	*policy.Policy
	Created  log.Revision
	Revision log.Revision
}
