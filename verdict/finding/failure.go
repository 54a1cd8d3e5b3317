package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// ServerFault says how the connections to one server end.
type ServerFault struct {
	Kind         Kind[ServerFault]
	Server, Port string
}

// Kinds of ServerFault.
var (
	NoListener     = variant[ServerFault]("no-listener")
	Rejected       = variant[ServerFault]("rejected")
	Stranger       = variant[ServerFault]("stranger")
	MuteServer     = variant[ServerFault]("mute-server")
	NoReply        = variant[ServerFault]("no-reply")
	CNIDrops       = variant[ServerFault]("cni-drops")
	CNIStillDrops  = variant[ServerFault]("cni-still-drops")
	CNIStillPasses = variant[ServerFault]("cni-still-passes")
	RefusesSome    = variant[ServerFault]("refuses-some")
	IgnoresSome    = variant[ServerFault]("ignores-some")
	Stalls         = variant[ServerFault]("stalls")
	StopsReplying  = variant[ServerFault]("stops-replying")
)

func (f ServerFault) say(Clock) statement {
	dialled := hostPort(f.Server, f.Port)
	switch f.Kind {
	case NoListener:
		return Failure.says(f.Kind, "The server refuses the connection: nothing listens on port %s of %s, or only on its loopback.",
			f.Port, f.Server)
	case Rejected:
		return Failure.says(f.Kind, "The connection is refused: nothing listens at %s, or a firewall rejects it.", dialled)
	case Stranger:
		return Failure.says(f.Kind, "The service has caught %s, which belongs to another workload than the backends that answer. "+
			"Nothing has ever answered on its port %s.", f.Server, f.Port)
	case MuteServer:
		return Failure.says(f.Kind, "%s does not answer: the connection has arrived at its node, and got no reply.", dialled)
	case RefusesSome:
		return Failure.says(f.Kind, "%s refuses these connections, and accepts others. It may restart, or a firewall rejects some.", dialled)
	case IgnoresSome:
		return Failure.says(f.Kind, "%s does not answer these connections, but it answers others. "+
			"No node has reported a drop, so they probably end beyond the nodes, at a firewall.", dialled)
	case Stalls:
		return Failure.says(f.Kind, "Connections to %s pass the handshake, and then hang: their data is sent again and again, "+
			"and never acknowledged. Perhaps the path loses large packets, or a firewall has begun to drop them.", dialled)
	case StopsReplying:
		return Failure.says(f.Kind, "%s has stopped replying to a UDP socket, which still sends requests.", dialled)
	case CNIStillDrops:
		return Failure.says(f.Kind, "The cluster's CNI still drops the packets, for a policy. It may not have followed the last change yet.")
	case CNIStillPasses:
		return Failure.says(f.Kind, "%s still answers. The cluster's CNI may not have followed the last change yet.", dialled)
	case CNIDrops:
		return Failure.says(f.Kind, "The packets disagree with the verdict: the cluster's CNI has dropped them, for a policy.")
	}
	return Failure.says(f.Kind, "%s does not answer. The server is down, or the path there or back is broken.", dialled)
}

// Loss says at which nodes the packets to a server end.
type Loss struct {
	Kind         Kind[Loss]
	Server, Port string
	Nodes        []string // the one that has dropped them, or those of client and server
	Reason       string   // of a drop
}

// Kinds of Loss.
var (
	Lost         = variant[Loss]("lost")
	NodeDrops    = variant[Loss]("node-drops")
	DropsAsNode  = variant[Loss]("drops-as-node")
	DropsAllowed = variant[Loss]("drops-allowed")
	NodeDead     = variant[Loss]("node-dead")
	NodeFirewall = variant[Loss]("node-firewall")
)

func (f Loss) say(Clock) statement {
	dialled, first, second := hostPort(f.Server, f.Port), item(f.Nodes, 0), item(f.Nodes, 1)
	switch f.Kind {
	case NodeDrops:
		return Failure.says(f.Kind, "Node %s has dropped the packets to %s: %s.", list(f.Nodes), dialled, f.Reason)
	case DropsAsNode:
		return Failure.says(f.Kind, "Node %s has dropped the packets to %s (%s). "+
			"They came with the address of node %s, so something has masqueraded them.", second, dialled, f.Reason, first)
	case NodeFirewall:
		return Failure.says(f.Kind, "The firewall of node %s drops the connections to %s. "+
			"See `nft list ruleset` and `iptables-save` there.", first, dialled)
	case NodeDead:
		return Failure.says(f.Kind, "%s runs on node %s, which is dead.", f.Server, first)
	case DropsAllowed:
		return Failure.says(f.Kind, "The packets disagree with the verdict: node %s has dropped them (%s). "+
			"It may be locked down, or not enforce the log; see `varve status` there.", list(f.Nodes), f.Reason)
	}
	return Failure.says(f.Kind, "A connection to %s has left node %s, and got no reply. It is not known whether it has arrived at node %s.",
		dialled, first, second)
}

// PathFault says what the probes between two nodes show.
type PathFault struct {
	Kind  Kind[PathFault]
	Nodes []string
	Bytes uint64 `api:"Count"`
}

// Kinds of PathFault.
var (
	NodesApart    = variant[PathFault]("nodes-apart")
	TunnelBlocked = variant[PathFault]("tunnel-blocked")
	MTU           = variant[PathFault]("mtu")
	TCPLost       = variant[PathFault]("tcp-lost")
)

func (f PathFault) say(Clock) statement {
	nodes := listWith(f.Nodes, " and ")
	switch f.Kind {
	case TunnelBlocked:
		return Failure.says(f.Kind, "The pods of the nodes %s do not reach each other, although the machines do. "+
			"Probably a firewall drops the tunnel; see `varve status` on both.", nodes)
	case TCPLost:
		return Failure.says(f.Kind, "TCP gets lost between the pods of the nodes %s, and pings pass. "+
			"Probably a NIC's tunnel offload is faulty, or a firewall drops it; see `varve status` on both.", nodes)
	case MTU:
		return Failure.says(f.Kind, "Packets of %s bytes get lost between the nodes %s, and small ones pass. "+
			"Probably a link has a smaller MTU: raise it, or lower --mtu of the agents.", number(f.Bytes), nodes)
	}
	return Failure.says(f.Kind, "The nodes %s do not reach each other: their probes are lost. See `varve status` on both.", nodes)
}

// PassesDenied says that a denied connection was answered.
type PassesDenied struct {
	Server, Port string
	Nodes        []string
	TimeNS       int64
}

func (f PassesDenied) say(c Clock) statement {
	return Failure.says("passes-denied", "The packets disagree with the verdict: %s has answered a connection at %s.%s",
		hostPort(f.Server, f.Port), c.time(f.TimeNS), maybe(" A node may not enforce the log; see `varve status` on %s.", list(f.Nodes)))
}

// OtherBackends counts further backends that fail.
type OtherBackends struct{ Count uint64 }

func (f OtherBackends) say(Clock) statement {
	return Failure.says("other-backends", "Connections fail at %s too.", count(f.Count, "other backend"))
}

// Partial says that only some attempts fail, and what those have in common.
type Partial struct {
	Failed uint64 `api:"Count"`
	Total  uint64
	// All have come from the pod Client, or from Nodes, and have gone to Servers. Each is empty if it is not so.
	Client  string
	Nodes   []string
	Servers []Finding `api:"Because"`
}

func (f Partial) say(c Clock) statement {
	var servers []string
	for _, s := range f.Servers {
		if text := s.say(c).text; text != "" {
			servers = append(servers, text)
		}
	}
	from := cmp.Or(f.Client, sentence("node %s", list(f.Nodes)))
	if len(servers) < len(f.Servers) {
		servers = nil
	}
	return Failure.says("partial", "It fails in part: %s of the attempts (%s of %s)%s%s.", share(f.Failed, f.Total),
		number(f.Failed), number(f.Total), maybe(", all from %s", from), maybe(", only at %s", list(servers)))
}

// FailingServer is a server of a [Partial].
type FailingServer struct{ Server string }

func (f FailingServer) say(Clock) statement { return fragment.says("failing-server", "%s", f.Server) }

// ServiceLeads names the service that has sent the client to a server.
type ServiceLeads struct{ Service string }

func (f ServiceLeads) say(Clock) statement {
	return Failure.says("service-leads", "Service %s leads there.", f.Service)
}

// OldAddress says that the client dials an address which its server has lost.
type OldAddress struct {
	Subject  string
	Address  string `api:"Found"`
	Failures uint64 `api:"Count"`
}

func (f OldAddress) say(Clock) statement {
	return Failure.says("old-address", "The client still dials %s, which %s has lost.%s",
		cmp.Or(f.Address, "an old address"), f.Subject, maybe(" It has failed there %s.", count(f.Failures, "time")))
}

// LookupError is the error with which the DNS server has answered.
type LookupError struct {
	Client, Name string
	Code         string `api:"Reason"`
}

func (f LookupError) say(Clock) statement {
	return Failure.says("lookup-error", "%s cannot look up %s: the DNS server has answered its last query with %s.", f.Client, f.Name, f.Code)
}

// DNSFault says that the link to a DNS server fails, or that of this server to its upstream.
type DNSFault struct {
	Kind Kind[DNSFault]
	Link
	Name    string
	Because []Finding
}

// Kinds of DNSFault.
var (
	LookupFails   = variant[DNSFault]("lookup-fails")
	UpstreamFails = variant[DNSFault]("upstream-fails")
	Upstream      = variant[DNSFault]("upstream")
)

func (f DNSFault) say(c Clock) statement {
	switch f.Kind {
	case LookupFails:
		return Failure.says(f.Kind, "%s may not be able to look up %s: it has last asked %s.%s",
			f.Client, f.Name, cmp.Or(f.dialled(), "a server that fails"), c.then(f.Because))
	case UpstreamFails:
		return Failure.says(f.Kind, "%s cannot look up %s.%s", f.Client, f.Name, c.then(f.Because))
	}
	return fragment.says(f.Kind, "Its DNS server %s does not reach its own upstream %s.%s", f.Client, f.dialled(), c.then(f.Because))
}

// Drop says why the log has no answer for a recorded drop.
type Drop struct {
	Kind           Kind[Drop]
	Reason, Detail string
}

// Kinds of Drop.
var (
	Unreadable = variant[Drop]("unreadable")
	NotPolicy  = variant[Drop]("not-policy")
	Unrecorded = variant[Drop]("unrecorded")
	NoAnswer   = variant[Drop]("no-answer")
)

func (f Drop) say(Clock) statement {
	switch f.Kind {
	case Unreadable:
		return Failure.says(f.Kind, "This is not caused by a policy. The proxy could not read what the client sent%s.", maybe(": %s", f.Detail))
	case NotPolicy:
		return Failure.says(f.Kind, "This is not caused by a policy. The packets were dropped for this reason: %s.", f.Reason)
	case Unrecorded:
		return Failure.says(f.Kind, "The rules allow what the record has of this. It was refused for something else%s.", maybe(": %s", f.Detail))
	}
	return Failure.says(f.Kind, "%s", cmp.Or(f.Detail, "The log has no explanation that you may see; an admin who asks the same sees more."))
}

// LockedDown says that a [Lockdown] has dropped a recorded flow.
type LockedDown struct{ Because []Finding }

func (f LockedDown) say(c Clock) statement {
	return Failure.says("locked-down", "A lockdown dropped these packets, although the rules allow them.%s", c.then(f.Because))
}

// Unexplained says that the log allows what was dropped.
type Unexplained struct {
	Reason   string
	Revision log.Revision
}

func (f Unexplained) say(Clock) statement {
	return Failure.says("unexplained", "The log does not explain this drop (%s): it allows the connection at %s.",
		f.Reason, revisions(f.Revision))
}

// Failures of which no more is known.
var (
	Untracked = remark("untracked", Failure, always,
		"These packets continue a connection that has no conntrack entry, so policy took them for a new one. "+
			"If they are replies, no rule is missing: the entry has expired (--bpf-ct-timeout-regular-tcp) or was evicted (--bpf-ct-max), "+
			"or the connection is closed. If they are the client's, `varve audit why` names the rule.")
	TooManyDrops = remark("too-many-drops", Failure, always,
		"The log allows some of these connections again. There are too many to ask about each.")
	FailsElsewhere = remark("fails-elsewhere", Failure, always,
		"It fails for a reason outside your namespaces; an admin who asks the same sees it.")
)

var _ = register(PassesDenied{}, OtherBackends{}, ServiceLeads{}, OldAddress{}, LookupError{}, LockedDown{}, Unexplained{},
	Partial{}, FailingServer{})
