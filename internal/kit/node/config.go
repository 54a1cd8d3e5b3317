// Package node is what a feature sees of the agent: the settings that several features read, the running node, and the
// hooks by which the feature takes part (ADR 166).
package node

import (
	"cmp"
	"log/slog"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/cniconf"
	"github.com/varve-net/varve/log/eventpb"
)

// Config has those settings of an agent that the wiring or several features read. Each feature keeps its other ones.
type Config struct {
	// Features have their own settings, and their steps.
	Features []Hooks
	// Listeners has the TCP addresses at which features listen, by their flags.
	Listeners map[string]string

	// StateDir holds the log, its history, snapshots and the node's identity.
	StateDir string
	// Socket is the path of the API's unix socket. Root and members of Group may use it.
	Socket string
	Group  string
	// ReaderGroup may read everything and change nothing; empty: nobody.
	ReaderGroup string
	// Members of RestoreGroup may restore snapshots, if they are also in Group; empty: only root may.
	RestoreGroup string
	// WitnessFile is a file outside of StateDir that also keeps heads of the log. At its start, the agent
	// compares the log with it. Empty: none.
	WitnessFile string
	// Archive is where the leader keeps a copy of the log: s3://BUCKET/PREFIX or a folder; empty: nowhere. A
	// cluster that starts from nothing continues the log there.
	Archive string
	// ArchiveInterval is how often new events are copied to Archive; 0: every 10 s.
	ArchiveInterval time.Duration
	// BPFRoot is a directory on a bpffs, or one where the agent mounts its own. All pins are below it, so two
	// agents on one machine need different directories.
	BPFRoot string

	// DNSProxy says what runs the node's DNS proxy: DNSProxyChild, DNSProxyExternal or
	// DNSProxyOff. Empty: DNSProxyOff.
	DNSProxy string
	// DNSSocket is the unix socket of the node's DNS proxy; empty: dns.sock beside Socket.
	DNSSocket string
	// DNSProxyArgs are arguments for the DNS proxy that the agent starts.
	DNSProxyArgs []string

	// Cluster is the cluster's name; empty: the name in the state directory, or DefaultCluster for a new one.
	Cluster string
	// Node is the node's name; empty: the stored one, or the hostname for a new node.
	Node string

	// Join has addresses, separated by commas, of nodes in the cluster that this machine should join, with Token. A machine that
	// has joined needs no Token, and looks at Join only for a voter that has got another address. If the machine was a cluster
	// of its own and has endpoints, Reset disconnects them and moves the old log to another folder.
	Join, Token string
	Reset       bool
	// ClusterAddress is the address for other nodes and remote clients: "[HOST]:PORT", or ClusterAddressOff.
	ClusterAddress string
	// A Worker never votes, and may report events only about itself. Voters is how many nodes should vote if
	// there are enough: 3 or 5, preferably in different zones.
	Worker bool
	Voters int
	// CertificateNames are further DNS names and IP addresses in the certificate of a node that may vote.
	CertificateNames []string
	Zone             string
	// Timers say how soon the cluster notices changes of its nodes.
	Timers member.Timers
	// ClusterMeshConfig is a folder with descriptions of the clusters to connect; see mesh.Mesh.Files.
	ClusterMeshConfig string
	// ClusterMeshStaleness is how long another cluster may be silent. After that, its backends get
	// connections only if there are no others.
	ClusterMeshStaleness time.Duration
	// NodeAddresses are the host's own addresses, which have the identity "host". Empty: the addresses of its
	// interfaces.
	NodeAddresses []netip.Addr
	// NodeLabels are this node's labels, by which policies for nodes select it.
	NodeLabels    map[string]string
	KubeAPIServer bool
	// PolicyAuditMode lets packets of the node's endpoints pass that policy would drop, and reports them.
	PolicyAuditMode bool
	// PolicyDenyResponse says what a container gets if policy denies its packet: "none" or "icmp". Empty: "none".
	PolicyDenyResponse string
	// WantIPv6 keeps a default EnableIPv6 on in an orchestrator's cluster without IPv6.
	WantIPv6 bool
	// EnablePolicy is the enforcement mode: "default", "always" or "never" (see fsm.Enforcement). Empty: "default".
	EnablePolicy string
	// PolicySettings go into the log while this node is the leader. nil: the defaults.
	PolicySettings *eventpb.PolicyConfigured

	// EnableIPv4 and EnableIPv6 say which kinds of addresses endpoints get, and IPv4Range and IPv6Range from
	// which ranges. The first address of a range is the gateway. The zero Prefix: the cluster gives this node
	// a range from its pools.
	EnableIPv4, EnableIPv6 bool
	// IPv4Pool and IPv6Pool are the pools of a new cluster that this node starts. Each node gets a range from
	// them. Zero: the default.
	IPv4Pool, IPv6Pool Pool

	IPv4Range netip.Prefix
	IPv6Range netip.Prefix
	// With Masquerade, packets of endpoints that leave the cluster get the node's address as their source, except for
	// destinations in IPv4NativeRouting and IPv6NativeRouting, which have a route to the endpoints.
	IPv4Masquerade, IPv6Masquerade       bool
	IPv4NativeRouting, IPv6NativeRouting netip.Prefix // the zero Prefix: nowhere
	// BPFMasquerade masquerades with the programs of Services instead of nftables.
	BPFMasquerade bool
	// MasqFile is the configuration file of ip-masq-agent. It has more destinations for which endpoints keep
	// their own addresses. Empty: none.
	MasqFile string
	// LeaveHostFirewall adds no rules to the host's other firewalls. If these drop forwarded packets, they then also
	// drop those between endpoints and the outside.
	LeaveHostFirewall bool
	// MTU is the MTU of the containers' interfaces; 0: the largest one that fits the network. A larger one is lowered.
	MTU int
	// FindMTU is true if MTU was 0 in the configuration.
	FindMTU bool
	// Native sends endpoints' packets to other native nodes without a tunnel. With DirectRoutes, the agent
	// makes routes to nodes on the same network segment, and uses the tunnel for all others. Without
	// DirectRoutes, the network must know the routes.
	Native, DirectRoutes bool
	// IPVLANMaster is the node's interface whose IPVLAN slaves containers get; empty: they get veth pairs.
	IPVLANMaster string
	// Encryption encrypts packets between nodes; nil: no encryption. Encrypted packets always use the tunnel,
	// even with Native.
	Encryption *Encryption
	// TunnelPort is the UDP port of the tunnel between nodes. It must be the same on all nodes.
	TunnelPort int
	// BIG TCP for endpoints that do not have their own setting.
	IPv4BigTCP, IPv6BigTCP bool
	// BBR makes BBR the congestion control of TCP on the host and in new containers. With BBRHostOnly, those get CUBIC.
	BBR, BBRHostOnly bool

	// SockOps sends TCP data between endpoints of this node directly from socket to socket, unless an
	// endpoint has its own setting. CgroupRoot is the cgroup2 of their processes, or a folder in which to
	// mount it; empty: the mounted one.
	SockOps    bool
	CgroupRoot string

	// Services has the settings for services; nil: this node does not serve them. The agent fills in its
	// Addresses and HostPrefix.
	Services *dataplane.ServiceSpec
	// MaglevPlaces is as in dataplane.Config.
	MaglevPlaces int
	// LBMode says how clients on other machines reach backends on other nodes: "snat", "dsr" or "hybrid". Empty: "snat".
	LBMode string

	// Sizes of BPF maps, in entries; 0: the default of package bpf. MapMax can set the size of any map by its
	// name, and has precedence.
	ConntrackMax int
	PolicyMax    int
	FragmentsMax int
	MapMax       map[string]uint32
	// Lifetimes are those of idle flows in conntrack and NAT.
	Lifetimes datapath.Lifetimes

	// DriftInterval is how often the agent compares the kernel with the tables.
	DriftInterval time.Duration

	// FlowStoreMaxBytes and FlowStoreMaxAge limit the node's flow record. With 0 bytes it is off.
	FlowStoreMaxBytes int64
	FlowStoreMaxAge   time.Duration

	// SnapshotThreshold is the number of events between snapshots.
	SnapshotThreshold uint64
	// TrailingLogs is how many entries from before a snapshot Raft keeps at most; 0: the default. Tests set it low.
	TrailingLogs uint64

	// HistoryMaxAge and HistoryMaxBytes limit the history; 0: no limit. DefaultHistoryMaxBytes does not apply
	// to a history that an older version began.
	HistoryMaxAge   time.Duration
	HistoryMaxBytes int64
	// CheckpointEvents is the number of events between two checkpoints.
	CheckpointEvents uint64

	// PrometheusServeAddr is the TCP address of /metrics and /healthz, which have no authentication. Empty:
	// none.
	PrometheusServeAddr string

	// DropEvents gets a warning for each pod whose connections are dropped, while this node is the leader; nil: none.
	DropEvents orchestrator.PodWarner

	// Kubernetes says that the agent runs in a pod. Orchestrator is set from it, after all other settings.
	Kubernetes bool
	// BlocksMatchPods lets an ipBlock of Kubernetes match pods.
	BlocksMatchPods bool
	// JetStreamSecret is a folder in which the orchestrator keeps the credentials for JetStream; empty: none.
	JetStreamSecret string
	// Orchestrator is the system that starts the cluster's containers, such as Kubernetes; nil: none. With
	// PodRanges, it also gives each node its address ranges.
	Orchestrator orchestrator.Orchestrator
	PodRanges    bool

	// OwnsMachine says that the machine's own configuration file has named BPFRoot.
	OwnsMachine bool
	// SettingsChanged, if set, reports whether the configuration file has changed since it was read. An agent that waits
	// for its state then ends with ErrNewSettings.
	SettingsChanged func() bool
	// GivenKeys are the settings that are flags or in the configuration file. The previous release may refuse some.
	GivenKeys []string

	// AdoptBehind is as in endpoint.Config.
	AdoptBehind string
	// With ManageExisting, the node adopts containers that other networks have connected.
	ManageExisting bool

	// CNI says where to install the CNI plugin, so that container runtimes connect containers with varve;
	// nil: the plugin is not installed.
	CNI *CNI

	// Defaulted names settings that the user has not given.
	Defaulted Defaulted

	Version string
	Logger  *slog.Logger
	// Ready, if set, is closed when the node enforces policy and the API answers.
	Ready chan<- struct{}
	// Waits, if set, is called once if the start needs the network or an operator. Stored policies are in force by then.
	Waits func()
}

// CNI says where the CNI plugin is installed, and how it shares the machine with other plugins.
type CNI struct {
	ConfDir, BinDir string
	// Exclusive renames the configurations of other networks.
	Exclusive bool
	// Chaining is the kind of plugins that run before varve's. Empty: none.
	Chaining cniconf.Chaining
	// Routed says, for generic-veth, that other nodes can reach the containers' own addresses.
	Routed bool
}

// Chained reports whether another plugin connects the containers. c may be nil.
func (c *CNI) Chained() bool {
	return c != nil && cmp.Or(c.Chaining, cniconf.ChainNone) != cniconf.ChainNone
}

// Passive reports whether another plugin connects the containers and enforces their policies. c may be nil.
func (c *CNI) Passive() bool { return c != nil && c.Chaining == cniconf.ChainPassive }

// Encryption has the settings for encrypting packets to other nodes.
type Encryption struct {
	// KeyFile is the file with the keys that all nodes share (package ipsec). With Certificates it may be empty.
	KeyFile string
	// Certificates takes keys from the nodes' certificates. The node prefers them to those of KeyFile.
	Certificates bool
	// Strict drops packets to and from other nodes that are in clear text.
	Strict bool
	// Nodes also encrypts packets between the nodes themselves.
	Nodes bool
	// ExemptPorts are further ports of this node that Nodes leaves in clear text, such as "22,53/udp".
	ExemptPorts string
}

// Pool is a range of addresses for endpoints, and the prefix length of each node's part.
type Pool struct {
	CIDR     string
	MaskSize uint32
}

// The values of Config.DNSProxy say what runs the node's DNS proxy.
const (
	DNSProxyChild    = "child"    // the agent starts the proxy, and restarts it when it ends
	DNSProxyExternal = "external" // another supervisor does, such as systemd
	DNSProxyOff      = "off"      // there is no proxy; questions on ports with DNS rules are dropped
)

// Default values of Config.
const (
	DefaultDNS        = "/run/varve/dns.sock"
	DefaultStateDir   = "/var/lib/varve"
	DefaultBPFRoot    = "/sys/fs/bpf/varve" // the machine's own agent has its pins there
	DefaultCluster    = "default"
	DefaultTunnelPort = 8472

	DefaultClusterAddress = ":" + trust.Port
)

// ClusterAddressOff means that no other machine can connect to this node.
const ClusterAddressOff = "off"
