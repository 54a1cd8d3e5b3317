package proxy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// dnsMetricsFlag is a setting of the proxy that the agent passes on, but that Cilium does not have.
const dnsMetricsFlag = "dns-prometheus-serve-addr"

// ProcessFlags are the settings of `varve dns-proxy` that have another form in its Config.
type ProcessFlags struct {
	config    string
	stateDir  string
	minTTL    int64
	reject    string
	logLevel  string
	logFormat string
}

// AddAll adds all flags of the DNS proxy. file is the default configuration file.
func (a *ProcessFlags) AddAll(cmd *cobra.Command, c *ProcessConfig, file string) {
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&a.config, setting.FileFlag, file, "YAML file with settings; the default file may be missing")
	flags.StringVar(&a.stateDir, "state-dir", node.DefaultStateDir,
		"the agent's state directory; the proxy keeps its files in the folder dns there")
	flags.StringVar(&c.Socket, "dns-socket", node.DefaultDNS, "unix socket where the proxy answers the agent")
	flags.StringVar(&c.PinDir, "bpf-root", node.DefaultBPFRoot, "directory of the BPF pins")
	flags.StringVar(&c.Cluster, "cluster-name", node.DefaultCluster, "name of the cluster")
	flags.StringVar(&c.Node, "node-name", "", "name of this node (default the stored name, or the hostname)")
	shared := new(setting.List)
	a.addFQDN(shared, &c.Config)
	addQueryLog(shared, &c.Config)
	shared.AddTo(cmd)
	flags.StringVar(&c.PrometheusServeAddr, dnsMetricsFlag, "",
		"TCP address of the proxy's /metrics and /healthz, without authentication (empty: none)")
	flags.Var(cmdline.Duration(&c.Linger, 0), "linger",
		"for a DaemonSet: stand by after a handover, and serve open connections for this long after SIGTERM (0: end at once)")
	cmdline.AddChoiceFlag(cmd, &a.logLevel, "log-level", "info", "least severe level to log: debug, info, warn, error", setting.LogLevels...)
	cmdline.AddChoiceFlag(cmd, &a.logFormat, "log-format", "text", "format of the proxy's own log: text, json", setting.LogFormats...)
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
	_ = cmd.MarkFlagDirname("state-dir")
	_ = cmd.MarkFlagDirname("bpf-root")
}

const dnsLogFlag = "dns-log-max-bytes"

// proxyArgs returns the arguments for the DNS proxy that the agent starts: those of the agent's settings that
// are for the proxy.
func proxyArgs(flags *pflag.FlagSet) (args []string) {
	flags.VisitAll(func(x *pflag.Flag) {
		forProxy := strings.HasPrefix(x.Name, "tofqdns-") ||
			slices.Contains([]string{"log-level", "log-format", dnsMetricsFlag, dnsLogFlag}, x.Name)
		if x.Changed && forProxy {
			args = append(args, "--"+x.Name+"="+x.Value.String())
		}
	})
	return args
}

// Check reports values that the proxy would refuse.
func (a *ProcessFlags) Check(c *dns.Config) error {
	if a.minTTL < 0 {
		return fmt.Errorf("tofqdns-min-ttl: %d; give a number of seconds", a.minTTL)
	}
	c.MinTTL = time.Duration(a.minTTL) * time.Second
	c.RejectCode = wire.Refused
	if a.reject == "nameError" {
		c.RejectCode = wire.NXDomain
	}
	return nil
}

// refusedFlags are Cilium's flags that varve does not have, with the reason.
var refusedFlags = []refused{
	{"tofqdns-max-deferred-connection-deletes", "addresses with open connections always stay open, so no limit is needed; leave it out"},
	{"tofqdns-pre-cache", "an address is open only to endpoints that got it in a DNS answer; leave it out"},
}

type refused struct{ name, reason string }

// refusedFlag is the value of a flag in refusedFlags. Setting it is always an error.
type refusedFlag refused

func (r refusedFlag) String() string   { return "" }
func (r refusedFlag) Type() string     { return "string" }
func (r refusedFlag) Set(string) error { return errors.New(r.reason) }

// Fill checks the settings and puts them into cfg. Its errors name the setting.
func (a *ProcessFlags) Fill(c *ProcessConfig, stderr io.Writer) error {
	if err := a.Check(&c.Config); err != nil {
		return err
	}
	if c.Linger < 0 {
		return fmt.Errorf("linger: %s; give 0 or more", c.Linger)
	}
	if a.stateDir == "" {
		return errors.New("state-dir: empty")
	}
	c.StateDir = filepath.Join(a.stateDir, StateDir)
	if stored, err := cluster.LoadIdentity(a.stateDir); c.Node == "" && err == nil {
		c.Node = stored.Node
	}
	if c.Node == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("node-name: missing, and the host's name is unknown: %w", err)
		}
		c.Node = host
	}
	var err error
	c.Logger, err = setting.NewLogger(stderr, a.logLevel, a.logFormat)
	return err
}

// addQueryLog adds the size of the DNS query log, which the agent passes on to the proxy.
func addQueryLog(l *setting.List, c *dns.Config) {
	l.Add(&c.LogBytes, dnsLogFlag, dns.DefaultLogBytes, "largest `size` of the DNS query log, in bytes or such as 500MiB").
		Helm("dnsProxy.logMaxBytes").Example(134217728).Pods(setting.ProxyPod)
}

// addFQDN adds the other flags that the agent passes on to the proxy. Those that Cilium also has keep their names.
func (a *ProcessFlags) addFQDN(l *setting.List, c *dns.Config) {
	l.Add(&c.Port, "tofqdns-proxy-port", 0, "port of the DNS proxy, not visible to containers (0: a free one)").
		Helm("dnsProxy.proxyPort").Comment("0: a free one. A new proxy also takes a free one while the old proxy has this port").
		Example(10053).Pods(setting.ProxyPod)
	l.Custom(cmdline.Seconds(&a.minTTL), "tofqdns-min-ttl",
		"shortest `duration` that an address from a DNS response stays allowed, in seconds or such as 1h, even if its TTL is shorter").
		Helm("dnsProxy.minTtl").Comment("shortest time that an address from a DNS response stays allowed, in seconds").
		Example(60).Pods(setting.ProxyPod).
		Schema("pattern: '^(0|-1|[1-9][0-9]*|([0-9]+d)?([0-9]+[hms])*)$'")
	l.Add(&c.TTLGrace, "tofqdns-ttl-grace-period", dns.DefaultTTLGrace,
		"how long an address from a DNS response stays allowed after its TTL, for clients that still cache it").
		Helm("dnsProxy.ttlGracePeriod").Example("5m").Pods(setting.ProxyPod)
	l.Add(&c.MaxAddresses, "tofqdns-endpoint-max-ip-per-hostname", dns.DefaultMaxAddresses,
		"how many addresses to keep for one DNS name of one endpoint, not counting those in use").
		Helm("dnsProxy.endpointMaxIpPerHostname").Example(50).Pods(setting.ProxyPod).Schema(setting.IsPositive)
	l.Add(&c.MaxEndpointAddresses, "tofqdns-endpoint-max-ip-total", dns.DefaultEndpointMax,
		"how many addresses to keep for all DNS names of one endpoint, not counting those in use").
		Helm("dnsProxy.endpointMaxIpTotal").Example(500).Pods(setting.ProxyPod).Schema(setting.IsPositive)
	l.Choice(&a.reject, "tofqdns-dns-reject-response-code", "refused",
		"response code for a DNS query that no rule allows, unless it comes from a search list: refused, nameError",
		"refused", "nameError").
		Helm("dnsProxy.dnsRejectResponseCode").Example("nameError").Pods(setting.ProxyPod)
	l.Add(&c.MaxDelay, "tofqdns-proxy-response-max-delay", dns.DefaultMaxDelay,
		"how long a DNS response may wait until its addresses are allowed; after that the client gets SERVFAIL").
		Helm("dnsProxy.proxyResponseMaxDelay").Example("1s").Pods(setting.ProxyPod)
	l.Add(&c.IdleGrace, "tofqdns-idle-connection-grace-period", 0,
		"how long an address from a DNS response stays allowed after the end of its last connection").
		Helm("dnsProxy.idleConnectionGracePeriod").Example("1m").Pods(setting.ProxyPod)
	l.Add(&c.Compress, "tofqdns-enable-dns-compression", true,
		"compress DNS responses that are too long for the client, before truncating them").
		Helm("dnsProxy.enableDnsCompression").Example(false).Pods(setting.ProxyPod)
	for _, r := range refusedFlags {
		l.Custom(refusedFlag(r), r.name, "refused: "+r.reason).NoValue("the agent refuses it").Hidden()
	}
}
