package agentflags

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
	"github.com/varve-net/varve/cmd/varve/internal/settings"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
	"github.com/varve-net/varve/internal/proxy/process"
)

// dnsMetricsFlag is a setting of the proxy that the agent passes on, but that Cilium does not have.
const dnsMetricsFlag = "dns-prometheus-serve-addr"

// Proxy are the settings of `varve dns-proxy` that have another form in its Config.
type Proxy struct {
	config    string
	stateDir  string
	minTTL    int64
	reject    string
	logLevel  string
	logFormat string
}

// AddAll adds all flags of the DNS proxy. file is the default configuration file.
func (f *Proxy) AddAll(cmd *cobra.Command, cfg *process.Config, file string) {
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&f.config, settings.FileFlag, file, "YAML file with settings; the default file may be missing")
	flags.StringVar(&f.stateDir, "state-dir", agent.DefaultStateDir,
		"the agent's state directory; the proxy keeps its files in the folder dns there")
	flags.StringVar(&cfg.Socket, "dns-socket", agent.DefaultDNS, "unix socket where the proxy answers the agent")
	flags.StringVar(&cfg.PinDir, "bpf-root", agent.DefaultBPFRoot, "directory of the BPF pins")
	flags.StringVar(&cfg.Cluster, "cluster-name", agent.DefaultCluster, "name of the cluster")
	flags.StringVar(&cfg.Node, "node-name", "", "name of this node (default the stored name, or the hostname)")
	shared := &list{cmd: cmd}
	f.addFQDN(shared, &cfg.Config)
	addQueryLog(shared, &cfg.Config)
	flags.StringVar(&cfg.PrometheusServeAddr, dnsMetricsFlag, "",
		"TCP address of the proxy's /metrics and /healthz, without authentication (empty: none)")
	flags.Var(cmdline.Duration(&cfg.Linger, 0), "linger",
		"for a DaemonSet: stand by after a handover, and serve open connections for this long after SIGTERM (0: end at once)")
	cmdline.AddChoiceFlag(cmd, &f.logLevel, "log-level", "info", "least severe level to log: debug, info, warn, error", logLevels...)
	cmdline.AddChoiceFlag(cmd, &f.logFormat, "log-format", "text", "format of the proxy's own log: text, json", logFormats...)
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
	_ = cmd.MarkFlagDirname("state-dir")
	_ = cmd.MarkFlagDirname("bpf-root")
}

const dnsLogFlag = "dns-log-max-bytes"

// Args returns the arguments for the DNS proxy that the agent starts: those of the agent's settings that
// are for the proxy.
func (f *Proxy) Args(flags *pflag.FlagSet) (args []string) {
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
func (f *Proxy) Check(cfg *dns.Config) error {
	if f.minTTL < 0 {
		return fmt.Errorf("tofqdns-min-ttl: %d; give a number of seconds", f.minTTL)
	}
	cfg.MinTTL = time.Duration(f.minTTL) * time.Second
	cfg.RejectCode = wire.Refused
	if f.reject == "nameError" {
		cfg.RejectCode = wire.NXDomain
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
func (f *Proxy) Fill(cfg *process.Config, stderr io.Writer) error {
	if err := f.Check(&cfg.Config); err != nil {
		return err
	}
	if cfg.Linger < 0 {
		return fmt.Errorf("linger: %s; give 0 or more", cfg.Linger)
	}
	if f.stateDir == "" {
		return errors.New("state-dir: empty")
	}
	cfg.StateDir = filepath.Join(f.stateDir, process.StateDir)
	if stored, err := cluster.LoadIdentity(f.stateDir); cfg.Node == "" && err == nil {
		cfg.Node = stored.Node
	}
	if cfg.Node == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("node-name: missing, and the host's name is unknown: %w", err)
		}
		cfg.Node = host
	}
	var err error
	cfg.Logger, err = newLogger(stderr, f.logLevel, f.logFormat)
	return err
}
