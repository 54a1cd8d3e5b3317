// Package agentflags turns flags into the configuration of the agent and of the DNS proxy.
// The files list_*.go describe each flag and each value of the Helm chart once; see [Setting].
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

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/cni"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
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
	taintKey             string
	ipam                 string
	recordUsers          bool // value of --k8s-record-users
	dropEvents           bool // value of --hubble-drop-events
	noEndpointCRD        bool // value of --disable-endpoint-crd
	peers                peerFlags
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

// Values of --ipam, the same as in Cilium.
const (
	ipamPool       = "cluster-pool"
	ipamKubernetes = "kubernetes"
)

// Fill checks the settings and puts them into cfg. Its errors name the setting.
func (f *Agent) Fill(cfg *agent.Config, stderr io.Writer) (err error) {
	for _, part := range []func(*agent.Config) error{
		f.checkFiles, checkIntervals, f.fillNode, f.fillRouting, f.fillServices,
		f.fillSizes, f.fillContainers, f.fillEdge, f.fillUpgrade, f.checkTaint,
	} {
		if err := part(cfg); err != nil {
			return err
		}
	}
	if f.UI != (agent.UI{}) {
		cfg.UI = &f.UI
	}
	cfg.Logger, err = newLogger(stderr, f.logLevel, f.logFormat)
	if err != nil {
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
	client.SelectTaint(f.taintKey)
	if f.dropEvents {
		cfg.DropEvents = client.PodWarner()
	}
	cfg.Orchestrator = kubernetesAgent{
		Client:          client,
		logger:          cfg.Logger,
		blocksMatchPods: f.peers.blocksMatchPods(),
		isCNI:           f.cni,
		edge:            f.edge.VIPSettings,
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
		StateDir:          !given("state-dir"),
		IPv4Masquerade:    !given("enable-ipv4-masquerade") && !masquerade,
		IPv6Masquerade:    !given("enable-ipv6-masquerade") && !masquerade,
		LeaveHostFirewall: !given("open-host-firewall"),
		ClusterAddress:    !given("cluster-address"),
		EnableIPv4:        !given("enable-ipv4"),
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
		return errors.New("enable-bpf-masquerade: needs kube-proxy-replacement, since both use the same BPF programs; " +
			"without enable-bpf-masquerade nftables masquerades")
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
			return errors.New(
				"bpf-ct-max: cannot be combined with bpf-ct-global-tcp-max and bpf-ct-global-any-max; give either the first or the other two",
			)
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
			return fmt.Errorf("ipam: %s would use the same addresses as the other CNI plugin; "+
				"with cni-chaining-mode give %s, and other addresses in cluster-pool-ipv4-cidr", f.ipam, ipamPool)
		}
	}
	if f.cni {
		cfg.CNI = &f.cniInstall
	}
	if f.ipam != ipamPool && !f.kube {
		return fmt.Errorf("ipam: %q; give %s, or with --kubernetes %s", f.ipam, ipamPool, ipamKubernetes)
	}
	cfg.PodRanges = f.ipam == ipamKubernetes
	if f.dropEvents && !f.kube {
		return errors.New("hubble-drop-events: works only with --kubernetes")
	}
	if f.recordUsers && !f.kube {
		return errors.New("k8s-record-users: works only with --kubernetes")
	}
	if f.Given("disable-endpoint-crd") && !f.noEndpointCRD && !f.kube {
		return errors.New("disable-endpoint-crd: false works only with --kubernetes")
	}
	settings, err := f.peers.settings(f.kube)
	if err != nil {
		return err
	}
	cfg.PolicySettings = settings
	return f.voters.check(f.kube)
}
