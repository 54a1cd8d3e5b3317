// Package agentflags turns flags into the configuration of the agent and of the DNS proxy.
package agentflags

import (
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/cmd/varve/internal/settings"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/integrations/cni"
	"github.com/varve-net/varve/integrations/kubernetes"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/internal/input"
)

// Agent are the settings of `varve agent` that have another form in agent.Config.
type Agent struct {
	Given   func(flag string) bool // by a flag, the environment or the file
	Config  string
	nodeIPs []string
	labels  []string
	voter   bool
	routing string
	mode    string

	finishAfter time.Duration

	lifetimes map[string]*time.Duration // by the name of the flag, without lifetimePrefix

	ipsec      bool
	keySource  string
	exempt     []string
	encryption agent.Encryption

	masq                 bool
	openHostFirewall     bool
	logLevel             string
	mapMax               []string
	ctTCP                int
	ctAny                int
	logFormat            string
	kubeProxyReplacement bool
	services             dataplane.ServiceSpec
	cni                  bool
	kube                 bool
	ipam                 string
	recordUsers          bool   // value of --k8s-record-users
	noEndpointCRD        bool   // value of --disable-endpoint-crd
	cidrMatch            string // value of --policy-cidr-match-mode
	edge                 edgeFlags
	voters               voterFlags
	cniInstall           cni.Installer
	UI                   agent.UI

	algorithm       string // value of --bpf-lb-algorithm
	maglevTableSize int
}

// Values of --datapath-mode.
const (
	modeVeth   = "veth"
	modeIPVLAN = "ipvlan"
)

// chainedTunnelPort is the tunnel's port if another CNI plugin connects the containers. That plugin may be
// flannel, whose tunnel already uses the default port.
const chainedTunnelPort = 8473

// Values of --routing-mode.
const (
	routingTunnel = "tunnel"
	routingNative = "native"
)

// pathFlags adds the flags for where the agent keeps its state, and who may call it.
func (f *Agent) pathFlags(cmd *cobra.Command, cfg *agent.Config, file string) {
	flags := cmd.Flags()
	flags.StringVar(&f.Config, settings.FileFlag, file, "YAML file with settings; the default file may be missing")
	flags.StringVar(&cfg.StateDir, "state-dir", agent.DefaultStateDir, "directory of the log, its history and snapshots")
	flags.StringVar(&cfg.WitnessFile, "witness-file", "", "also write signed heads of the log to this file, on another disk or machine; when the agent starts, it checks its log against them")
	flags.StringVar(&cfg.Socket, "socket", agent.DefaultSocket, "unix socket of the agent's API")
	flags.StringVar(&cfg.DNSProxy, "dns-proxy", agent.DNSProxyChild, "who starts the DNS proxy: child (the agent), external (another program, such as systemd), off (nobody)")
	flags.StringVar(&cfg.DNSSocket, "dns-socket", "", "unix socket of the DNS proxy (default dns.sock beside the agent's)")
	flags.StringVar(&cfg.BGPSpeaker, "bgp-speaker", "", "who starts the program varve-bgp while the node has BGP: child (the agent) or external (another program, such as systemd) (default \"child\")")
	flags.StringVar(&cfg.BGPPasswordsDir, "bgp-passwords-dir", "", "folder with a file for each password of BGP sessions, named like its authSecretRef (default: Secrets of Kubernetes)")
	flags.StringVar(&cfg.Group, "group", agent.DefaultGroup, "members of this group may use the socket like root; empty: only root")
	flags.StringVar(&cfg.ReaderGroup, "reader-group", agent.DefaultReaderGroup, "members of this group may read everything and change nothing; empty: nobody")
	flags.StringVar(&cfg.RestoreGroup, "restore-group", "", "members of this group may restore snapshots like root; they must also be in --group; empty: only root")
	flags.StringVar(&cfg.BPFRoot, "bpf-root", agent.DefaultBPFRoot, "directory of the BPF pins, on a bpffs or where one may be mounted")
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
	_ = cmd.MarkFlagDirname("state-dir")
	_ = cmd.MarkFlagFilename("witness-file")
	_ = cmd.MarkFlagDirname("bpf-root")
}

// clusterFlags adds the flags for the node's membership in its cluster.
func (f *Agent) clusterFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.StringVar(&cfg.Cluster, "cluster-name", "", "name of the cluster (default \"default\" for a new one)")
	flags.StringVar(&cfg.Node, "node-name", "", "name of this node (default the stored name, or the hostname)")
	flags.Var(joinFlag{&cfg.Join}, "join", "addresses of nodes whose cluster this machine joins, with --token; all hosts may have the same list, see \"varve cluster create\". A node looks there if its voters have moved")
	flags.StringVar(&cfg.Token, "token", "", "with --join: the join token that \"varve token create\" printed")
	flags.BoolVar(&cfg.Reset, "reset", false, "join even if this machine has its own log with endpoints: disconnect them, and move the log away")
	flags.StringVar(&cfg.ClusterAddress, "cluster-address", agent.DefaultClusterAddress, "[ADDRESS]:PORT where other nodes and remote clients reach this node; \"off\": they cannot")
	flags.BoolVar(&f.voter, "voter", true, "this node may be a Raft voter; false: it never votes, and may append only facts about itself")
	flags.IntVar(&cfg.Voters, "voters", agent.DefaultVoters, "number of Raft voters, if there are enough nodes: 3 or 5")
	flags.Var(cmdline.Duration(&cfg.Timers.ReportEvery, member.DefaultReportEvery), "node-report-interval",
		"how often a node reports to the leader; the same on all nodes, 100ms or more")
	flags.Var(cmdline.Duration(&cfg.Timers.SilentAfter, member.DefaultSilentAfter), "node-silent-after",
		"time without a report after which a node counts as silent; its name is free after 3 times that, its vote after 60 times")
	flags.Var(cmdline.Duration(&cfg.Timers.LeaderTimeout, 0), "leader-timeout",
		"time without a message from the leader after which voters elect another one; 100ms to 2s (default 450ms)")
	flags.StringVar(&cfg.ClustersetDNS, "clusterset-dns", "", "HOST:PORT of a DNS server for services that clusters export, SERVICE.NAMESPACE.svc.clusterset.local (default off)")
	flags.StringVar(&cfg.ClusterMeshConfig, "clustermesh-config", "", "folder with a file NAME.json for each cluster to connect with, such as a mounted Secret; \"varve clustermesh describe\" prints the file in that cluster")
	flags.Var(cmdline.Duration(&cfg.ClusterMeshStaleness, mesh.DefaultStaleness), "clustermesh-staleness",
		"how long another cluster may be silent; after that its backends get connections only if there are no others")
	flags.StringVar(&cfg.IPv4Pool.CIDR, "cluster-pool-ipv4-cidr", "", "for a new cluster: the IPv4 pool from which each node gets its pod CIDR (default 10.244.0.0/16)")
	flags.Uint32Var(&cfg.IPv4Pool.MaskSize, "cluster-pool-ipv4-mask-size", 0, "for a new cluster: prefix length of a node's IPv4 pod CIDR (default 24)")
	flags.StringVar(&cfg.IPv6Pool.CIDR, "cluster-pool-ipv6-cidr", "", "for a new cluster: the IPv6 pool from which each node gets its pod CIDR (default fd00:10:244::/48)")
	flags.Uint32Var(&cfg.IPv6Pool.MaskSize, "cluster-pool-ipv6-mask-size", 0, "for a new cluster: prefix length of a node's IPv6 pod CIDR (default 64)")
	flags.StringVar(&cfg.Zone, "zone", "", "zone of this machine; voters are spread over zones")
	flags.StringSliceVar(&f.nodeIPs, "node-ip", nil, "address of this host, repeatable (default those of its interfaces)")
	flags.StringSliceVar(&f.labels, "node-labels", nil, "label of this node, KEY=VALUE, repeatable; policies select nodes by labels")
	flags.BoolVar(&cfg.KubeAPIServer, "kube-apiserver", false, "the Kubernetes API server runs on this host")
	flags.StringVar(&cfg.EnablePolicy, "enable-policy", "", "which endpoints of this node are isolated: default (those that a policy selects), always (all) or never (no policy is enforced) (default \"default\")")
	flags.BoolVar(&cfg.PolicyAuditMode, "policy-audit-mode", false, "do not drop the packets of this node's endpoints that policy denies; only report them")
}

// addressFlags adds the flags for the addresses of endpoints, and for where these addresses are visible.
func (f *Agent) addressFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.BoolVar(&cfg.EnableIPv4, "enable-ipv4", true, "give endpoints IPv4 addresses")
	flags.BoolVar(&cfg.EnableIPv6, "enable-ipv6", true, "give endpoints IPv6 addresses; unless this is given, a host without IPv6 continues without them")
	flags.Var(prefixValue{&cfg.IPv4Range}, "ipv4-range", "IPv4 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)")
	flags.Var(prefixValue{&cfg.IPv6Range}, "ipv6-range", "IPv6 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)")
	flags.BoolVar(&cfg.IPv4Masquerade, "enable-ipv4-masquerade", true, "masquerade (SNAT) IPv4 packets that leave the cluster to the node's address")
	flags.BoolVar(&cfg.IPv6Masquerade, "enable-ipv6-masquerade", true, "masquerade (SNAT) IPv6 packets that leave the cluster to the node's address")
	flags.BoolVar(&f.services.Masquerade, "enable-bpf-masquerade", false, "masquerade with eBPF programs at the node's NICs (--devices) instead of nftables; needs --kube-proxy-replacement")
	flags.Var(prefixValue{&cfg.IPv4NativeRouting}, "ipv4-native-routing-cidr", "IPv4 CIDR that has a route back to endpoints: packets to it are not masqueraded")
	flags.Var(prefixValue{&cfg.IPv6NativeRouting}, "ipv6-native-routing-cidr", "IPv6 CIDR that has a route back to endpoints: packets to it are not masqueraded")
	flags.BoolVar(&f.masq, "enable-ip-masq-agent", false, "do not masquerade packets to the CIDRs in ip-masq-agent's configuration file, which is read again when it changes")
	flags.StringVar(&cfg.MasqFile, "ip-masq-agent-config-path", agent.DefaultMasqFile, "ip-masq-agent's configuration file; if it is missing, its defaults are used: private and reserved IPv4 CIDRs")
	flags.BoolVar(&f.openHostFirewall, "open-host-firewall", true, "if the host's firewall drops forwarded packets, add rules to it that accept those of containers")
	flags.IntVar(&cfg.MTU, "mtu", 0, "MTU of the endpoints' interfaces, in bytes (default: the largest that fits between the nodes; 1500 without other nodes)")
	_ = cmd.MarkFlagFilename("ip-masq-agent-config-path")
}

// routingFlags adds the flags for how packets get to containers and to other nodes.
func (f *Agent) routingFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	cmdline.AddChoiceFlag(cmd, &f.routing, "routing-mode", routingTunnel, "how containers' packets reach other nodes: tunnel (VXLAN), or native (unchanged, if the other node is native too)", routingTunnel, routingNative)
	cmdline.AddChoiceFlag(cmd, &f.mode, "datapath-mode", modeVeth, "how containers are connected: veth (pairs), or ipvlan (on the node's NIC: faster to the outside, but without DNS and HTTP rules)", modeVeth, modeIPVLAN)
	flags.StringVar(&cfg.IPVLANMaster, "ipvlan-master-device", "", "with --datapath-mode ipvlan: the node's NIC, such as eth0")
	flags.BoolVar(&cfg.DirectRoutes, "auto-direct-node-routes", true, "with --routing-mode native: add routes to nodes in the same L2 segment, and use the tunnel to others; false: the network has routes to all nodes")
	flags.IntVar(&cfg.TunnelPort, "tunnel-port", agent.DefaultTunnelPort, "UDP port of the VXLAN tunnel between nodes, the same on all of them (with --cni-chaining-mode the default is 8473, since flannel uses 8472)")
	flags.BoolVar(&f.ipsec, "enable-ipsec", false, "encrypt containers' packets to other nodes with the kernel's IPsec; they then use the tunnel, even with --routing-mode native")
	cmdline.AddChoiceFlag(cmd, &f.keySource, "ipsec-key-source", keysFromFile, "with --enable-ipsec: file (--ipsec-key-file), certificates (of the nodes; no file is needed), or both (the file only for nodes without certificates)",
		keysFromFile, keysFromCertificates, keysFromBoth)
	flags.StringVar(&f.encryption.KeyFile, "ipsec-key-file", agent.DefaultKeyFile, "file with the IPsec keys that all nodes share, read again when it changes; a line is ID rfc4106(gcm(aes)) KEY 128, the last one is preferred")
	flags.BoolVar(&f.encryption.Strict, "enable-encryption-strict-mode", false, "with --enable-ipsec: drop packets to and from other nodes that are not encrypted")
	flags.BoolVar(&f.encryption.Nodes, "encrypt-node", false, "with --enable-ipsec: also encrypt the nodes' own packets, not only those of their containers")
	flags.StringSliceVar(&f.exempt, "encrypt-node-exempt-ports", nil, "with --encrypt-node: port of this node that stays in clear text, because machines need it before their agent runs, repeatable: 22, 53/udp")
	_ = cmd.MarkFlagFilename("ipsec-key-file")
}

// serviceFlags adds the flags for how clients reach services.
func (f *Agent) serviceFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.BoolVar(&cfg.IPv4BigTCP, "enable-ipv4-big-tcp", false, "BIG TCP: let IPv4 TCP packets between endpoints grow to 192 KiB (Linux 6.3)")
	flags.BoolVar(&cfg.IPv6BigTCP, "enable-ipv6-big-tcp", false, "BIG TCP: let IPv6 TCP packets between endpoints grow to 192 KiB")
	flags.BoolVar(&cfg.BBR, "enable-bbr", false, "make BBR the congestion control of TCP on the host and in new containers; needs the module tcp_bbr")
	flags.BoolVar(&cfg.BBRHostOnly, "enable-bbr-hostns-only", false, "with --enable-bbr: use BBR only on the host, and CUBIC in new containers")
	flags.BoolVar(&f.kubeProxyReplacement, "kube-proxy-replacement", true, "handle Services instead of kube-proxy; false: kube-proxy or another program does")
	flags.StringVar(&cfg.ProxyHealthAddress, "kube-proxy-replacement-healthz-bind-address", "", "[ADDRESS]:PORT where load balancers ask for /healthz, as they would ask kube-proxy; off: nowhere (default :10256 with --kubernetes, else off)")
	flags.BoolVar(&f.services.Sockets, "bpf-lb-sock", true, "socket LB: choose a service's backend when a process connects; false: DNAT each packet, which works only for containers")
	flags.BoolVar(&f.services.HostSockets, "bpf-lb-sock-hostns-only", false, "use socket LB only for the node's own processes, and DNAT containers' packets; for Kata and gVisor")
	cmdline.AddChoiceFlag(cmd, &f.algorithm, "bpf-lb-algorithm", "random", "how clients on other machines get a backend: random, or maglev (every node chooses the same backend for a connection)", "random", "maglev")
	cmdline.AddChoiceFlag(cmd, &cfg.LBMode, "bpf-lb-mode", "snat", "how clients on other machines reach a backend on another node: snat (with this node's address), dsr (direct server return: with their own address, and the backend's node replies), or hybrid (dsr for TCP only)", "snat", "dsr", "hybrid")
	flags.IntVar(&f.maglevTableSize, "bpf-lb-maglev-table-size", 16381, "size of a service's maglev table: a prime number, at least 100 times the number of its backends")
	flags.BoolVar(&cfg.SockOps, "sockops-enable", false, "sockmap: send TCP data between endpoints of this node from socket to socket, bypassing the network stack")
	flags.StringVar(&cfg.CgroupRoot, "cgroup-root", "", "cgroup2 whose processes use socket LB, or a folder where one can be mounted (default the mounted one)")
	flags.StringSliceVar(&f.services.Devices, "devices", nil, "NIC where clients on other machines reach services, repeatable; eth+ is each that begins with eth, and !eth1 leaves one out (default those with a default route or an address)")
}

// sizeFlags adds the flags for the sizes of the BPF maps.
func (f *Agent) sizeFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.IntVar(&cfg.ConntrackMax, "bpf-ct-max", 0, "entries of each of the conntrack maps, one for IPv4 and one for IPv6 (0: the built-in size)")
	flags.IntVar(&f.ctTCP, "bpf-ct-global-tcp-max", 0, "for compatibility with Cilium: conntrack entries for TCP; all protocols share the maps, so it is added to --bpf-ct-global-any-max")
	flags.IntVar(&f.ctAny, "bpf-ct-global-any-max", 0, "for compatibility with Cilium: conntrack entries for protocols other than TCP; added to --bpf-ct-global-tcp-max")
	flags.IntVar(&cfg.PolicyMax, "bpf-policy-map-max", 0, "entries of the policy map (0: it grows by itself)")
	flags.IntVar(&cfg.FragmentsMax, "bpf-fragments-map-max", 0, "entries of the map of fragmented datagrams (0: the built-in size)")
	flags.StringSliceVar(&f.mapMax, "bpf-map-max", nil, "entries of any BPF map, as MAP=ENTRIES, repeatable: classes=1048576; the error for an unknown name lists all")
}

// recordFlags adds the flags for snapshots, the history, the flow record and the check for drift.
func (f *Agent) recordFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.Uint64Var(&cfg.SnapshotThreshold, "snapshot-threshold", agent.DefaultSnapshotThreshold, "events between two snapshots of the state; the agent's start replays the events after the last one")
	flags.Uint64Var(&cfg.TrailingLogs, "raft-trailing-logs", 0, "for tests: how many entries from before a snapshot Raft keeps at most (0: 65536)")
	_ = flags.MarkHidden("raft-trailing-logs")
	flags.Var(cmdline.Size(&cfg.FlowStoreMaxBytes, flows.DefaultMaxBytes), "flow-store-max-bytes",
		"largest `size` of the flow record that varve observe reads, in bytes or such as 500MiB (0: record no flows)")
	flags.Var(cmdline.Duration(&cfg.FlowStoreMaxAge, flows.DefaultMaxAge), "flow-store-max-age",
		"how long the details of flows are kept; summaries stay for at least 35 days, unless this is below 7 days")
	flags.StringArrayVar(&cfg.HubbleMetrics, "hubble-metrics", nil, "Hubble flow metrics, separated by spaces or repeated: drop, flow, dns, httpV2, tcp, icmp or port-distribution, with options as in drop:labelsContext=source_namespace (default none)")
	flags.Uint64Var(&cfg.CheckpointEvents, "checkpoint-events", agent.DefaultCheckpointEvents, "events between two checkpoints of the history, from which the past is replayed")
	flags.StringVar(&cfg.Archive, "archive", "", "keep a copy of the log at s3://BUCKET/PREFIX[?addressing=virtual|path] or in a folder that all nodes share; a cluster that starts from nothing continues it")
	flags.Var(cmdline.Duration(&cfg.ArchiveInterval, archive.DefaultInterval), "archive-interval",
		"how often the leader copies new events to the archive")
	flags.Var(cmdline.Duration(&cfg.ArchiveFlowsMaxAge, archive.DefaultFlowsMaxAge), "archive-flows-max-age",
		"how long the archive keeps summaries of each node's flows; 0: the voters keep them instead")
	flags.BoolVar(&cfg.ArchiveParquet, "archive-parquet", false, "also keep events and flows in the archive as Parquet tables, for SQL engines")
	flags.StringVar(&cfg.JetStream, "jetstream", "", "send each event to a JetStream stream at these NATS servers: nats://HOST:PORT or tls://HOST:PORT, separated by commas")
	flags.StringVar(&cfg.JetStreamCredentials, "jetstream-credentials", "", "with --jetstream: folder with credentials for the NATS servers: user and password, token, nats.creds or nkey; ca.crt, tls.crt and tls.key")
	flags.StringVar(&cfg.JetStreamSubject, "jetstream-subject", "", "with --jetstream: NATS subject of the events, to which their kind is added (default varve.CLUSTER)")
	_ = cmd.MarkFlagDirname("jetstream-credentials")
	flags.Var(cmdline.Duration(&cfg.HistoryMaxAge, 0), "history-max-age",
		"delete events that are older than this from the history (0: keep them)")
	flags.Var(cmdline.Size(&cfg.HistoryMaxBytes, agent.DefaultHistoryMaxBytes), "history-max-bytes",
		"delete the oldest events when the history is larger than this `size`, in bytes or such as 10GiB "+
			"(0: no limit; -1: 10 GiB or a tenth of the disk, whichever is less; a history that an older version began has no limit)")
	flags.Var(cmdline.Duration(&cfg.DriftInterval, agent.DefaultDriftInterval), "drift-interval",
		"how often to check the kernel for changes by other programs, and repair them")
}

// containerFlags adds the flags for who starts and connects containers.
func (f *Agent) containerFlags(cmd *cobra.Command, cfg *agent.Config) {
	flags := cmd.Flags()
	flags.BoolVar(&f.kube, "kubernetes", false, "the agent runs as a pod on this node of Kubernetes: watch its pods, namespaces and policies, and join the other nodes' cluster")
	flags.BoolVar(&f.recordUsers, "k8s-record-users", false, "with --kubernetes: record the users who change policies, Services and namespaces; needs the admission policy of the Helm value history.recordUsers")
	flags.BoolVar(&f.noEndpointCRD, "disable-endpoint-crd", true, "with --kubernetes: false keeps a CiliumEndpoint for each pod; needs the RBAC rules of the Helm value disableEndpointCRD=false")
	flags.StringVar(&f.cidrMatch, "policy-cidr-match-mode", "", "with --kubernetes: what an ipBlock of a NetworkPolicy matches besides hosts outside the cluster: pods (default nothing)")
	f.edge.add(cmd)
	f.voters.add(cmd)
	cmdline.AddChoiceFlag(cmd, &f.ipam, "ipam", ipamPool, "where this node's pod CIDR comes from: cluster-pool, or kubernetes (spec.podCIDRs of its Node)", ipamPool, ipamKubernetes)
	flags.BoolVar(&f.cni, "cni", false, "install the CNI plugin and its configuration, so that this machine's container runtimes use varve")
	flags.StringVar(&f.cniInstall.ConfDir, "cni-conf-dir", cni.DefaultConfDir, "directory where runtimes look for CNI configurations")
	flags.StringVar(&f.cniInstall.BinDir, "cni-bin-dir", cni.DefaultBinDir, "directory where runtimes look for CNI plugins")
	flags.BoolVar(&f.cniInstall.Exclusive, "cni-exclusive", true, "with --cni: rename the configurations of other CNIs to *.varve_bak, and remove their VXLAN device if it has the tunnel's port")
	flags.StringVar(&cfg.AdoptBehind, "flannel-master-device", "", "apply policy only to containers on this bridge of flannel, such as cni0 (default: all)")
	flags.BoolVar(&cfg.ManageExisting, "manage-existing-containers", false, "apply policy to containers that Docker, podman, containerd and CRI-O connect: running ones, and those that start later")
	flags.BoolVar(&cfg.ManageExisting, "flannel-manage-existing-containers", false, "the same as --manage-existing-containers, by Cilium's name")
	_ = flags.MarkHidden("flannel-manage-existing-containers")
	flags.StringVar(&cfg.GroupsFile, "groups-file", "", "YAML file with groups of machines for toGroups and fromGroups: GROUP: {MACHINE: [ADDRESS, ...]}")
	flags.Var(cmdline.Duration(&cfg.GroupsInterval, 5*time.Minute), "groups-interval",
		"how often to ask AWS which machines its groups have")
	cmdline.AddChoiceFlag(cmd, (*string)(&f.cniInstall.Chaining), "cni-chaining-mode", string(cni.ChainNone), "CNI chaining: another plugin connects containers, and varve applies policy: none, flannel, or generic-veth for any plugin that makes veth pairs", string(cni.ChainNone), string(cni.ChainVeth), string(cni.ChainFlannel))
	flags.StringVar(&f.cniInstall.Version, "cni-version", cni.DefaultVersion, "version of CNI in the configuration; 1.1.0 lets runtimes ask for the plugin's status, and containerd 1.6 refuses it")
}

// reportFlags adds the flags for the web page, metrics, logging and the DNS proxy.
func (f *Agent) reportFlags(cmd *cobra.Command, cfg *agent.Config, df *Proxy, proxy *dns.Config) {
	flags := cmd.Flags()
	flags.StringVar(&f.UI.Address, "ui-serve-addr", "", "address and port where this node serves the web UI, such as 192.0.2.1:12000 (empty: nowhere)")
	flags.StringVar(&f.UI.CertFile, "ui-tls-cert-file", "", "PEM file with the TLS certificate of the web UI, read again when it changes (default the node's own, for which browsers show a warning)")
	flags.StringVar(&f.UI.KeyFile, "ui-tls-key-file", "", "PEM file with the private key of --ui-tls-cert-file")
	flags.StringVar(&cfg.PrometheusServeAddr, "prometheus-serve-addr", "", "TCP address of the agent's /metrics and /healthz, without authentication, such as 127.0.0.1:9962 (empty: none)")
	flags.String(dnsMetricsFlag, "", "TCP address of /metrics and /healthz of the DNS proxy that the agent runs, without authentication, such as 127.0.0.1:9963 (empty: none)")
	df.fqdnFlags(cmd, proxy)
	cmdline.AddChoiceFlag(cmd, &f.logLevel, "log-level", "info", "least severe level to log: debug, info, warn, error", logLevels...)
	cmdline.AddChoiceFlag(cmd, &f.logFormat, "log-format", "text", "format of the agent's own log: text, json", logFormats...)
	_ = cmd.MarkFlagFilename("ui-tls-cert-file", "pem", "crt")
	_ = cmd.MarkFlagFilename("ui-tls-key-file", "pem", "key")
}

// Values of --ipam, the same as in Cilium.
const (
	ipamPool       = "cluster-pool"
	ipamKubernetes = "kubernetes"
)

// cidrMatchPods is the only value of --policy-cidr-match-mode that is not empty.
const cidrMatchPods = "pods"

// Fill checks the settings and puts them into cfg. Its errors name the setting.
func (f *Agent) Fill(cfg *agent.Config, stderr io.Writer) (err error) {
	for _, part := range []func(*agent.Config) error{
		f.checkFiles, checkIntervals, f.fillNode, f.fillRouting, f.fillServices, f.fillSizes, f.fillContainers, f.fillEdge, f.fillUpgrade,
	} {
		if err := part(cfg); err != nil {
			return err
		}
	}
	if f.UI != (agent.UI{}) {
		cfg.UI = &f.UI
	}
	if cfg.Logger, err = newLogger(stderr, f.logLevel, f.logFormat); err != nil {
		return err
	}
	if err := f.fillLifetimes(cfg); err != nil {
		return err
	}
	if f.mode == modeIPVLAN && f.Given("dns-proxy") && cfg.DNSProxy != agent.DNSProxyOff {
		cfg.Logger.Warn("--dns-proxy has no effect: containers with IPVLAN cannot use the proxy; leave it out, or give off")
	}
	if !f.kube {
		return nil
	}
	client, err := kubernetes.InCluster(cfg.Logger)
	if err == nil {
		client.Router().Prefer(f.edge.apiHosts)
		client.Router().Remember(cfg.StateDir)
		client, err = client.Limited(f.edge.qps, f.edge.burst)
	}
	if err != nil {
		return err
	}
	client.SelectVoters(f.voters.label)
	cfg.Orchestrator = kubernetesAgent{
		Client:          client,
		logger:          cfg.Logger,
		blocksMatchPods: f.cidrMatch == cidrMatchPods,
		isCNI:           f.cni,
		edge:            f.edge.EdgeConfig,
		apiServerGiven:  f.Given("kube-apiserver"),
		recordUsers:     f.recordUsers,
		writeEndpoints:  !f.noEndpointCRD,
		voterLabel:      f.voters.label,
		secrets:         f.voters.secrets(client, cfg),
	}
	return nil
}

// Defaulted returns which settings the user has not given. Who chooses how to masquerade asks for masquerading.
func (f *Agent) Defaulted(cmd *cobra.Command) agent.Defaulted {
	given, masquerade := cmd.Flags().Changed, f.services.Masquerade || f.masq
	return agent.Defaulted{
		IPv4Masquerade:    !given("enable-ipv4-masquerade") && !masquerade,
		IPv6Masquerade:    !given("enable-ipv6-masquerade") && !masquerade,
		LeaveHostFirewall: !given("open-host-firewall"),
		ClusterAddress:    !given("cluster-address"),
		EnableIPv6:        !given("enable-ipv6"),
	}
}

// checkFiles refuses standard input for the files that the agent opens again while it runs.
func (f *Agent) checkFiles(cfg *agent.Config) error {
	for name, path := range map[string]string{
		"groups-file":               cfg.GroupsFile,
		"ip-masq-agent-config-path": cfg.MasqFile,
		"ipsec-key-file":            f.encryption.KeyFile,
		"ui-tls-cert-file":          f.UI.CertFile,
		"ui-tls-key-file":           f.UI.KeyFile,
	} {
		if path == input.StdinPath {
			return fmt.Errorf("%s: %q is standard input, which the agent cannot read again for changes; name a file", name, path)
		}
	}
	return nil
}

// checkIntervals checks the durations for which the agent has no range.
func checkIntervals(cfg *agent.Config) error {
	for name, d := range map[string]time.Duration{"clustermesh-staleness": cfg.ClusterMeshStaleness, "groups-interval": cfg.GroupsInterval} {
		if d < 0 {
			return fmt.Errorf("%s: %s; give the duration without a minus", name, d)
		}
	}
	return nil
}

func (f *Agent) fillNode(cfg *agent.Config) (err error) {
	cfg.Worker = !f.voter
	for _, s := range f.nodeIPs {
		addr, err := netip.ParseAddr(s)
		if err != nil {
			return fmt.Errorf("node-ip: %q is no address; give one such as 192.0.2.1 or 2001:db8::1", s)
		}
		cfg.NodeAddresses = append(cfg.NodeAddresses, addr.Unmap())
	}
	cfg.NodeLabels, err = cmdline.ParseLabels("node-labels", f.labels)
	return err
}

func (f *Agent) fillRouting(cfg *agent.Config) error {
	cfg.Native, cfg.LeaveHostFirewall = f.routing == routingNative, !f.openHostFirewall
	switch {
	case f.mode == modeIPVLAN && cfg.IPVLANMaster == "":
		return errors.New("ipvlan-master-device: empty; name the interface by which the node reaches others, such as eth0")
	case f.mode == modeVeth && cfg.IPVLANMaster != "":
		return errors.New("ipvlan-master-device: needs --datapath-mode ipvlan")
	}
	if !f.masq {
		cfg.MasqFile = ""
	}
	return f.fillEncryption(cfg)
}

// The values of --ipsec-key-source.
const (
	keysFromFile         = "file"
	keysFromCertificates = "certificates"
	keysFromBoth         = "both"
)

func (f *Agent) fillEncryption(cfg *agent.Config) error {
	e := f.encryption
	e.Certificates, e.ExemptPorts = f.keySource != keysFromFile, strings.Join(f.exempt, ",")
	if f.keySource == keysFromCertificates {
		e.KeyFile = ""
	}
	switch {
	case len(f.exempt) > 0 && !e.Nodes:
		return errors.New("encrypt-node-exempt-ports: needs --encrypt-node")
	case f.ipsec:
		cfg.Encryption = &e
	case e.Strict || e.Nodes:
		return errors.New("enable-encryption-strict-mode, encrypt-node: need --enable-ipsec")
	case e.Certificates:
		return errors.New("ipsec-key-source: needs --enable-ipsec")
	}
	return nil
}

func (f *Agent) fillServices(cfg *agent.Config) error {
	if n := f.maglevTableSize; f.algorithm == "maglev" {
		if n < 251 || n > 131071 || !big.NewInt(int64(n)).ProbablyPrime(0) {
			return fmt.Errorf("bpf-lb-maglev-table-size: %d: want a prime number from 251 to 131071, such as 16381 or 65521", n)
		}
		cfg.MaglevPlaces = n
	}
	if f.kubeProxyReplacement {
		f.services.CgroupRoot = cfg.CgroupRoot
		cfg.Services = &f.services
	} else if f.services.Masquerade {
		return errors.New("enable-bpf-masquerade: needs kube-proxy-replacement, since both use the same BPF programs; without enable-bpf-masquerade nftables masquerades")
	}
	return nil
}

func (f *Agent) fillSizes(cfg *agent.Config) error {
	for _, n := range []struct {
		name  string
		value int
	}{
		{"bpf-ct-max", cfg.ConntrackMax}, {"bpf-ct-global-tcp-max", f.ctTCP}, {"bpf-ct-global-any-max", f.ctAny},
		{"bpf-policy-map-max", cfg.PolicyMax}, {"bpf-fragments-map-max", cfg.FragmentsMax},
	} {
		if n.value < 0 || n.value > math.MaxInt32 {
			return fmt.Errorf("%s: %d; give a number of entries, or 0 for the built-in number", n.name, n.value)
		}
	}
	if both := f.ctTCP + f.ctAny; both > 0 {
		if cfg.ConntrackMax > 0 {
			return errors.New("bpf-ct-max: cannot be combined with bpf-ct-global-tcp-max and bpf-ct-global-any-max; give either the first or the other two")
		}
		cfg.ConntrackMax = both
	}
	if len(f.mapMax) > 0 {
		cfg.MapMax = make(map[string]uint32, len(f.mapMax))
	}
	for _, s := range f.mapMax {
		name, digits, _ := strings.Cut(s, "=")
		n, err := strconv.ParseUint(digits, 10, 31)
		if err != nil || n == 0 || name == "" {
			return fmt.Errorf("bpf-map-max: %q; give MAP=ENTRIES such as classes=1048576", s)
		}
		cfg.MapMax[name] = uint32(n)
	}
	return nil
}

func (f *Agent) fillContainers(cfg *agent.Config) error {
	if f.cniInstall.Chaining != cni.ChainNone {
		f.cni, f.cniInstall.Routed = f.cni || !f.Given("cni"), f.kube || f.cniInstall.Chaining == cni.ChainFlannel
		if !f.Given("tunnel-port") {
			cfg.TunnelPort = chainedTunnelPort
		}
		if f.ipam == ipamKubernetes {
			return fmt.Errorf("ipam: %s would use the same addresses as the other CNI plugin; with cni-chaining-mode give %s, and other addresses in cluster-pool-ipv4-cidr", f.ipam, ipamPool)
		}
	}
	if f.cni {
		cfg.CNI = &f.cniInstall
	}
	if f.ipam != ipamPool && !f.kube {
		return fmt.Errorf("ipam: %q; give %s, or with --kubernetes %s", f.ipam, ipamPool, ipamKubernetes)
	}
	cfg.PodRanges = f.ipam == ipamKubernetes
	if f.recordUsers && !f.kube {
		return errors.New("k8s-record-users: works only with --kubernetes")
	}
	if f.Given("disable-endpoint-crd") && !f.noEndpointCRD && !f.kube {
		return errors.New("disable-endpoint-crd: false works only with --kubernetes")
	}
	if f.cidrMatch != "" && (f.cidrMatch != cidrMatchPods || !f.kube) {
		return fmt.Errorf("policy-cidr-match-mode: %q; give nothing, or with --kubernetes %s", f.cidrMatch, cidrMatchPods)
	}
	return f.voters.check(f.kube)
}

// AddAll adds all flags of the agent. file is the default configuration file.
func (f *Agent) AddAll(cmd *cobra.Command, cfg *agent.Config, df *Proxy, proxy *dns.Config, file string) {
	f.Given = cmd.Flags().Changed
	cmd.Flags().SortFlags = false
	f.pathFlags(cmd, cfg, file)
	f.clusterFlags(cmd, cfg)
	f.addressFlags(cmd, cfg)
	f.routingFlags(cmd, cfg)
	f.serviceFlags(cmd, cfg)
	f.sizeFlags(cmd, cfg)
	f.lifetimeFlags(cmd)
	f.recordFlags(cmd, cfg)
	f.containerFlags(cmd, cfg)
	f.upgradeFlags(cmd, cfg)
	f.reportFlags(cmd, cfg, df, proxy)
}

// Set returns the agent's flags, for a command that needs some of its settings. file is the default
// configuration file.
func Set(file string) *pflag.FlagSet {
	cmd := new(cobra.Command)
	new(Agent).AddAll(cmd, new(agent.Config), new(Proxy), new(dns.Config), file)
	return cmd.Flags()
}
