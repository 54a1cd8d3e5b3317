package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/cni"
	"github.com/varve-net/varve/internal/encryption"
	"github.com/varve-net/varve/internal/hubble/flowmetrics"
	"github.com/varve-net/varve/internal/jetstream"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/recorder/intake"
)

// minFlowStoreBytes is the smallest flow record. A sixteenth of it is enough for the flows of a few busy
// seconds.
const minFlowStoreBytes = 1 << 20

// check refuses settings that cannot work. Its error names each flag.
func (c *Config) check() error {
	if err := c.checkCertificateNames(); err != nil {
		return err
	}
	var errs []error
	refuse := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, f := range []struct{ flag, value string }{
		{"state-dir", c.StateDir}, {"socket", c.Socket}, {"bpf-root", c.BPFRoot},
	} {
		refuse(f.value == "", "%s: empty", f.flag)
	}
	refuse(!slices.Contains([]string{"", BGPSpeakerChild, BGPSpeakerExternal}, c.BGPSpeaker), "bgp-speaker: %q; give %s or %s",
		c.BGPSpeaker, BGPSpeakerChild, BGPSpeakerExternal)
	refuse(!slices.Contains([]string{DNSProxyChild, DNSProxyExternal, DNSProxyOff}, c.DNSProxy), "dns-proxy: %q; give %s, %s or %s",
		c.DNSProxy, DNSProxyChild, DNSProxyExternal, DNSProxyOff)
	refuse(!slices.Contains([]string{"", "default", "always", "never"}, c.EnablePolicy),
		"enable-policy: %q; give default, always or never", c.EnablePolicy)
	refuse(!slices.Contains([]string{"", "none", "icmp"}, c.PolicyDenyResponse),
		"policy-deny-response: %q; give none or icmp", c.PolicyDenyResponse)
	_, invalid := fsm.NewPolicySettings(cmp.Or(c.Cluster, "default"), c.PolicySettings)
	refuse(invalid != nil, "ingress-entity-pod-selector: %v", invalid)
	refuse(c.LBMode != "" && c.LBMode != vip.ModeSNAT && !vip.IsDirectMode(c.LBMode), "bpf-lb-mode: %q; give snat, dsr or hybrid", c.LBMode)
	refuse(vip.IsDirectMode(c.LBMode) && c.RecordedLBMode() == vip.ModeNone,
		"bpf-lb-mode: %s needs kube-proxy-replacement and datapath-mode veth; give snat", c.LBMode)
	refuse(!c.EnableIPv4 && !c.EnableIPv6, "enable-ipv4, enable-ipv6: both are off; endpoints need one")
	refuse(c.IPv4Range.IsValid() && (!c.IPv4Range.Addr().Is4() || c.IPv4Range.Bits() > 30),
		"ipv4-range: %s; give an IPv4 prefix, at most /30", c.IPv4Range)
	refuse(c.IPv6Range.IsValid() && (c.IPv6Range.Addr().Is4() || c.IPv6Range.Bits() > 126),
		"ipv6-range: %s; give an IPv6 prefix, at most /126", c.IPv6Range)
	lacksJoin := c.Join == "" && c.Token != ""
	lacksToken := c.JoinsWithoutToken() && !c.HasRun()
	refuse(lacksJoin || lacksToken, "join, token: give both or none; `varve token create` on a node of the cluster prints both")
	if c.ClusterAddress != ClusterAddressOff {
		if _, _, err := net.SplitHostPort(c.ClusterAddress); err != nil {
			errs = append(errs, fmt.Errorf("cluster-address: %q; give a port such as %s, an address with one, or %s",
				c.ClusterAddress, DefaultClusterAddress, ClusterAddressOff))
		}
	}
	mostLabels := fsm.View{}.MaxLabels() // no correction raises the limit for an agent's own labels
	refuse(len(c.NodeLabels) > mostLabels, "node-labels: %d labels; give at most %d", len(c.NodeLabels), mostLabels)
	refuse(c.BBRHostOnly && !c.BBR, "enable-bbr-hostns-only: it has no effect; also give enable-bbr")
	refuse(c.Voters != 3 && c.Voters != 5, "voters: %d; give 3 or 5", c.Voters)
	errs = append(errs, c.Timers.Check()...)
	for _, n := range []struct {
		flag string
		r    netip.Prefix
		is4  bool
	}{{"ipv4-native-routing-cidr", c.IPv4NativeRouting, true}, {"ipv6-native-routing-cidr", c.IPv6NativeRouting, false}} {
		refuse(n.r.IsValid() && n.r.Addr().Is4() != n.is4, "%s: %s has the wrong address family", n.flag, n.r)
	}
	refuse(c.MTU < 1280 || c.MTU > 65535, "mtu: %d; give 1280 to 65535", c.MTU)
	refuse(c.TunnelPort < 1 || c.TunnelPort > 65535, "tunnel-port: %d; give 1 to 65535", c.TunnelPort)
	refuse(c.DriftInterval < 100*time.Millisecond, "drift-interval: %s; give at least 100ms", c.DriftInterval)
	refuse(c.FlowStoreMaxBytes != 0 && c.FlowStoreMaxBytes < minFlowStoreBytes,
		"flow-store-max-bytes: %d; give at least %d, or 0 to record no flows", c.FlowStoreMaxBytes, minFlowStoreBytes)
	refuse(c.FlowStoreMaxBytes != 0 && c.FlowStoreMaxAge < time.Minute,
		"flow-store-max-age: %s; give at least 1m, or set flow-store-max-bytes to 0 to record no flows", c.FlowStoreMaxAge)
	if on, err := flowmetrics.Parse(c.HubbleMetrics); err != nil {
		errs = append(errs, fmt.Errorf("hubble-metrics: %w", err))
	} else {
		refuse(len(on) > 0 && c.PrometheusServeAddr == "",
			"hubble-metrics: nothing would serve them; also give prometheus-serve-addr, such as 127.0.0.1:9962")
	}
	refuse(c.HistoryMaxAge < 0, "history-max-age: %s; give how long events are kept, or 0 for ever", c.HistoryMaxAge)
	refuse(c.HistoryMaxBytes < DefaultHistoryMaxBytes, "history-max-bytes: %d; give a number of bytes, 0 for no limit, or %d for the default",
		c.HistoryMaxBytes, DefaultHistoryMaxBytes)
	if c.JetStream != "" {
		err := jetstream.CheckURLs(c.JetStream)
		refuse(err != nil, "jetstream: %w", err)
	}
	if c.JetStreamSubject != "" {
		err := jetstream.CheckSubject(c.JetStreamSubject)
		refuse(err != nil, "jetstream-subject: %w", err)
		refuse(c.JetStream == "", "jetstream-subject: it has no effect; also give jetstream, such as nats://HOST:4222")
	}
	refuse(c.JetStream == "" && c.JetStreamCredentials != "",
		"jetstream-credentials: they have no effect; also give jetstream, such as nats://HOST:4222")
	if c.Archive != "" {
		err := archive.Check(c.Archive)
		refuse(err != nil, "archive: %w", err)
	}
	refuse(c.DropEvents != nil && c.FlowStoreMaxBytes == 0, "hubble-drop-events: it needs the flow record; leave out flow-store-max-bytes=0")
	refuse(c.ArchiveParquet && c.Archive == "", "archive-parquet: it has no effect; also give archive, such as s3://BUCKET/PREFIX")
	refuse(c.ArchiveFlowsMaxAge < 0, "archive-flows-max-age: %s; give a time such as 720h, or 0 to archive no flows", c.ArchiveFlowsMaxAge)
	refuse(c.ArchiveInterval < 100*time.Millisecond || c.ArchiveInterval > archive.DefaultInterval, "archive-interval: %s; give 100ms to %s",
		c.ArchiveInterval, archive.DefaultInterval)
	if c.PrometheusServeAddr != "" {
		if _, _, err := net.SplitHostPort(c.PrometheusServeAddr); err != nil {
			errs = append(errs, fmt.Errorf("prometheus-serve-addr: %q; give an address and a port such as 127.0.0.1:9962", c.PrometheusServeAddr))
		}
	}
	if _, _, err := net.SplitHostPort(c.ProxyHealthAddress); c.ProxyHealthAddress != "" && c.ProxyHealthAddress != ClusterAddressOff {
		refuse(err != nil, "kube-proxy-replacement-healthz-bind-address: %q; give a port such as :10256, an address with one, or off",
			c.ProxyHealthAddress)
		refuse(c.Services == nil, "kube-proxy-replacement-healthz-bind-address: needs kube-proxy-replacement")
	}
	if c.UI != nil {
		if host, port, err := net.SplitHostPort(c.UI.Address); err != nil || host == "" || port == "" {
			errs = append(errs, fmt.Errorf("ui-serve-addr: %q; give an address of this node and a port such as 192.0.2.1:12000", c.UI.Address))
		}
		refuse((c.UI.CertFile == "") != (c.UI.KeyFile == ""), "ui-tls-cert-file, ui-tls-key-file: give both or none")
	}
	if c.Encryption != nil {
		errs = append(errs, c.checkEncryption())
	}
	if c.IPVLANMaster != "" {
		errs = append(errs, c.checkIPVLAN())
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w: %w", part.ErrConfig, err)
	}
	return nil
}

var dnsName = regexp.MustCompile(`^(?i)(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?$`)

func (c *Config) checkCertificateNames() error {
	for _, name := range c.CertificateNames {
		if addr, err := netip.ParseAddr(name); (err != nil || addr.Zone() != "") && !dnsName.MatchString(name) {
			return fmt.Errorf("certificate-names: %.80q is no DNS name or IP address; leave out a port, a scheme, spaces and a last dot", name)
		}
	}
	return nil
}

// checkEncryption also refuses settings with which another network carries containers' packets between nodes.
func (c *Config) checkEncryption() error {
	e := c.Encryption
	_, _, err := encryption.ParsePorts(ExemptPorts(e))
	errs := []error{err}
	if e.KeyFile != "" || !e.Certificates {
		if _, err := encryption.ReadKeys(e.KeyFile); err != nil {
			errs = append(errs, err)
		}
	}
	for _, x := range []struct {
		wrong bool
		flag  string
	}{
		{c.CNI != nil && c.CNI.Chaining != "" && c.CNI.Chaining != cni.ChainNone, "cni-chaining-mode"},
		{c.AdoptBehind != "", "flannel-master-device"},
		{c.ManageExisting && c.Orchestrator != nil, "manage-existing-containers"},
	} {
		if x.wrong {
			errs = append(errs, fmt.Errorf("enable-ipsec: not with %s: the other network would carry the containers' packets in clear text; "+
				"let varve connect them, or leave out enable-ipsec and use that network's encryption", x.flag))
		}
	}
	return errors.Join(errs...)
}

// checkIPVLAN refuses settings that cannot work with IPVLAN, because containers' packets do not pass through
// the host's stack, except those from the node itself.
func (c *Config) checkIPVLAN() error {
	var errs []error
	for _, x := range []struct {
		wrong        bool
		flag, advice string
	}{
		{c.Encryption != nil, "enable-ipsec", "leave it out: encrypted packets need the tunnel"},
		{c.Encryption == nil && !c.Native, "routing-mode", "set native: containers with IPVLAN cannot use a tunnel"},
		{c.Masquerades() && (c.Services == nil || !c.Services.Masquerade), "enable-ipv4-masquerade, enable-ipv6-masquerade",
			"add --enable-bpf-masquerade, or set false: nftables does not see the answers"},
		{c.IPv4BigTCP || c.IPv6BigTCP, "enable-ipv4-big-tcp, enable-ipv6-big-tcp", "leave them out"},
		{c.SockOps, "sockops-enable", "leave it out"},
		{c.ManageExisting || c.AdoptBehind != "", "manage-existing-containers, flannel-master-device",
			"leave them out: containers of other networks have veth pairs"},
		{c.CNI != nil && c.CNI.Chaining != "" && c.CNI.Chaining != cni.ChainNone,
			"cni-chaining-mode", "set none: containers of other plugins have veth pairs"},
	} {
		if x.wrong {
			errs = append(errs, fmt.Errorf("%s: not with --datapath-mode ipvlan; %s", x.flag, x.advice))
		}
	}
	return errors.Join(errs...)
}

// CheckRecorder refuses settings with which a recorder cannot work. It gets flows from hubble, and from files.
func (c *Config) CheckRecorder(hubble intake.Address, files []string) error {
	err := hubble.Check()
	for _, path := range files {
		if info, failed := os.Stat(path); failed != nil || info.IsDir() {
			err = errors.Join(err, fmt.Errorf("hubble-file: %s is no file; write one with `hubble observe -o jsonpb`", path))
		}
	}
	if c.FlowStoreMaxBytes == 0 && (hubble.Server != "" || len(files) > 0) {
		err = errors.Join(err, errors.New("flow-store-max-bytes: 0 records no flows; leave it out, or give no Hubble"))
	}
	if c.DropEvents != nil && hubble.Server == "" {
		err = errors.Join(err, errors.New("hubble-drop-events: the recorder sees no drops; also give hubble"))
	}
	if id, failed := cluster.LoadIdentity(c.StateDir); failed == nil && id.Node != recorded.Node {
		err = errors.Join(err, fmt.Errorf("state-dir: %s belongs to the agent of node %s; give another one", c.StateDir, id.Node))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", part.ErrConfig, err)
	}
	return nil
}
