package finding

// Loopback says that a connection stays in its client.
type Loopback struct{ Client string }

func (f Loopback) say(Clock) statement {
	return Verdict.says("loopback", "It does not leave %s, so no policy applies.", f.Client)
}

// OwnLoopback says that a container dials a node port at its own loopback.
type OwnLoopback struct{ Client, Server, Service, Port string }

func (f OwnLoopback) say(Clock) statement {
	return Verdict.says("own-loopback", "%s is the own loopback of %s, and never leads to a service. "+
		"Dial the address of a node for node port %s%s.", f.Server, f.Client, f.Port, maybe(" of service %s", f.Service))
}

// NoEndpoint says that no pod has an address of a node's range.
type NoEndpoint struct{ Server, Node string }

func (f NoEndpoint) say(Clock) statement {
	return Verdict.says("no-endpoint", "No endpoint has %s, which is in the range of node %s.", f.Server, f.Node)
}

// Address says what an address is that no pod and no service has.
type Address struct {
	Kind   Kind[Address]
	Server string
	Pool   string `api:"Name"`
}

// Kinds of Address.
var (
	Unassigned   = variant[Address]("unassigned")
	UnusedPoolIP = variant[Address]("unused-pool-ip")
	UnusedIP     = variant[Address]("unused-ip")
	IsLoopback   = variant[Address]("is-loopback")
	NeedsRoute   = variant[Address]("needs-route")
	PingLeaves   = variant[Address]("ping-leaves")
)

func (f Address) say(Clock) statement {
	const machine = "This is the answer for a machine with that address."
	switch f.Kind {
	case Unassigned:
		return Verdict.says(f.Kind, "%s is in %s, but no service has it.", f.Server, f.Pool)
	case UnusedPoolIP:
		return Caveat.says(f.Kind, "%s is in %s, but no service has it. "+machine, f.Server, f.Pool)
	case UnusedIP:
		return Caveat.says(f.Kind, "%s is in the range of cluster IPs, but no service has it. "+machine, f.Server)
	case IsLoopback:
		return Caveat.says(f.Kind, "%s is the client's own loopback. Only a server in the client answers there, and no service does.", f.Server)
	case NeedsRoute:
		return Caveat.says(f.Kind, "varve does not announce %s; a load balancer or a route must lead it to a node.", f.Server).weighs(wide)
	}
	return Caveat.says(f.Kind, "The ping leaves the client's node with the address of that node, "+
		"and the network must lead it to one that announces %s.", f.Server).weighs(wide)
}

// Family says that IPv4 and IPv6 get different answers.
type Family struct {
	Kind    Kind[Family]
	Server  string
	IPv6    string `api:"Found"`
	Outcome string `api:"Reason"` // over IPv6
	Because []Finding
}

// Kinds of Family.
var (
	OnlyIPv4 = variant[Family]("only-ipv4")
	OnlyIPv6 = variant[Family]("only-ipv6")
	OverIPv6 = variant[Family]("over-ipv6")
)

func (f Family) say(c Clock) statement {
	switch f.Kind {
	case OnlyIPv4:
		return Verdict.says(f.Kind, "Only IPv4 is denied; IPv6%s is allowed.", maybe(", to %s,", f.IPv6))
	case OnlyIPv6:
		return Verdict.says(f.Kind, "Only IPv6 is denied%s; IPv4 is allowed.", maybe(", to %s", f.IPv6))
	}
	return Caveat.says(f.Kind, "This is the answer for IPv4. Over IPv6%s, it is %s.%s", maybe(", to %s", f.IPv6), f.Outcome, c.then(f.Because))
}

// HostPort says where a host port leads.
type HostPort struct{ Port, TargetPort, Subject string }

func (f HostPort) say(Clock) statement {
	return Verdict.says("host-port", "%s is a host port, and leads to port %s of %s.", f.Port, f.TargetPort, f.Subject)
}

// Untranslated says that the client's node does not know a host port.
type Untranslated struct{ Client, Port string }

func (f Untranslated) say(Clock) statement {
	return Caveat.says("untranslated", "The node of %s does not translate this address. "+
		"So its egress rules must allow %s, and it may count as its node there.", f.Client, f.Port)
}

// OwnListener says that the client itself may listen at its loopback.
type OwnListener struct{ Client string }

func (f OwnListener) say(Clock) statement {
	return Caveat.says("own-listener", "If a server in %s listens on that port, the connection reaches it.", f.Client).weighs(wide)
}

// NotEncrypted says that two nodes have no keys for each other.
type NotEncrypted struct {
	Nodes  []string
	Detail string
}

func (f NotEncrypted) say(Clock) statement {
	return Verdict.says("not-encrypted", "Policy allows it, but nodes %s send each other nothing in clear text, and cannot encrypt%s.",
		listWith(f.Nodes, " and "), maybe(": %s", f.Detail))
}

// Source says who a pod is for the host policy of another node.
type Source struct {
	Kind            Kind[Source]
	Subject, Server string
	Nodes           []string // that of the pod first
}

// Kinds of Source.
var (
	AsRemoteNode = variant[Source]("as-remote-node")
	Unmanaged    = variant[Source]("unmanaged")
	OtherLink    = variant[Source]("other-link")
)

func (f Source) say(Clock) statement {
	switch f.Kind {
	case AsRemoteNode:
		return Verdict.says(f.Kind, "There, %s counts as remote-node: it has the address of its node %s.", f.Subject, list(f.Nodes))
	case Unmanaged:
		return Caveat.says(f.Kind, "Other nodes do not know the address of %s, so it counts as unmanaged there.", f.Subject)
	}
	return Caveat.says(f.Kind, "If %s is not on the link that joins the nodes %s, %s counts as remote-node there.",
		f.Server, listWith(f.Nodes, " and "), f.Subject).weighs(wide)
}

// NodeSetting names a setting of a node that may matter, and that the log does not have.
type NodeSetting struct {
	Kind Kind[NodeSetting]
	Node string
}

// Kinds of NodeSetting.
var (
	Masqueraded    = variant[NodeSetting]("masqueraded")
	KubeProxy      = variant[NodeSetting]("kube-proxy")
	MaybeKubeProxy = variant[NodeSetting]("maybe-kube-proxy")
)

func (f NodeSetting) say(Clock) statement {
	const replacement = "node %s now runs with --kube-proxy-replacement=false, "
	switch f.Kind {
	case KubeProxy:
		return Caveat.says(f.Kind,
			"This depends on kube-proxy: "+replacement+"so varve translates the addresses of services only for containers there.", f.Node)
	case MaybeKubeProxy:
		return Caveat.says(f.Kind, "This may depend on kube-proxy: "+replacement+"and the log does not have that setting of other nodes.", f.Node)
	}
	return Caveat.says(f.Kind, "If node %s masquerades this destination with --enable-bpf-masquerade, it drops the protocol; "+
		"the log does not know that setting.", f.Node)
}

// OtherCluster says that one end has the policies of another log.
type OtherCluster struct{ Name string }

func (f OtherCluster) say(Clock) statement {
	return Caveat.says("other-cluster", "The policies of cluster %s are not in this log.", f.Name).weighs(kept)
}

// What a verdict assumes about addresses and nodes.
var (
	Portmap = remark("portmap", Caveat, wide,
		"If this is a host port of portmap or Docker, the policy of the container behind it applies too; the log does not know those.")
	OtherOwner    = remark("other-owner", Caveat, wide, "If something outside the log has that address, policy allows the connection to it.")
	OtherListener = remark("other-listener", Caveat, wide,
		"If something outside the log answers there now, policy allows the connection to it.")
	NoSocketLB = remark("no-socket-lb", Caveat, wide,
		"With --bpf-lb-sock=false, a node's own processes reach no service; the log does not have that setting.")
	NoSocketHostPort = remark("no-socket-host-port", Caveat, wide,
		"With --bpf-lb-sock=false, a node's own processes do not reach its host ports; the log does not have that setting.")
	HostRules = remark("host-rules", Caveat, wide,
		"The firewall rules of the nodes' hosts also hold for this client; the log does not have them.")
	NoEndInCluster = remark("no-end-in-cluster", Caveat, always,
		"Neither end belongs to the cluster, so no policy applies. A node routes between them only if its host is a router.")
)

var _ = register(Loopback{}, OwnLoopback{}, NoEndpoint{}, HostPort{}, Untranslated{}, OwnListener{}, NotEncrypted{}, OtherCluster{})
