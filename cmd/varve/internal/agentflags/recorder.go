package agentflags

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cmd/varve/internal/settings"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/x/socket"
)

// sharedWithRecorder are the flags of the agent that a recorder has too.
var sharedWithRecorder = strings.Fields(`cluster-name cluster-address log-level log-format
	history-max-age history-max-bytes witness-file archive archive-interval archive-flows-max-age archive-parquet
	jetstream jetstream-credentials jetstream-subject flow-store-max-bytes flow-store-max-age
	ui-serve-addr ui-tls-cert-file ui-tls-key-file login-address prometheus-serve-addr
	policy-cidr-match-mode ingress-entity-namespace ingress-entity-pod-selector`)

// Recorder are the settings of `varve recorder`.
type Recorder struct {
	Config    agent.Config
	Recording agent.Recording

	shared                  Agent
	kubeconfig, kubeContext string
	recordUsers             bool
}

// AddAll adds all flags of the recorder.
func (f *Recorder) AddAll(cmd *cobra.Command) {
	cfg, hubble := &f.Config, &f.Recording.Hubble
	all := new(cobra.Command)
	f.shared.AddAll(all, cfg, new(Proxy), new(dns.Config), "")
	cfg.Group, cfg.ReaderGroup, cfg.DNSProxy = "", "", agent.DNSProxyOff

	cmd.Flags().SortFlags = false
	l := &list{cmd: cmd}
	l.heading("The cluster and its flows", "")
	add(l, &f.kubeconfig, "kubeconfig", "",
		"follow the cluster of this file (default $KUBECONFIG, ~/.kube/config, or the pod's own cluster)").file()
	add(l, &f.kubeContext, "kube-context", "",
		"follow the cluster of this context of Kubernetes, as --context does (default the current one)")
	add(l, &f.recordUsers, "k8s-record-users", false,
		"make users the authors of changes; it needs the chart's admission policy (history.recordUsers)")
	add(l, &hubble.Server, "hubble", "", "record the flows of Hubble Relay at HOST:PORT, tls://HOST:PORT or unix:///PATH")
	add(l, &hubble.CAFile, "hubble-ca-file", "",
		"with tls://: PEM file with the CA of the relay (default the system's CAs)").file("pem", "crt")
	add(l, &hubble.CertFile, "hubble-cert-file", "", "with tls://: PEM file with a client certificate").file("pem", "crt")
	add(l, &hubble.KeyFile, "hubble-key-file", "", "with tls://: PEM file with the key of --hubble-cert-file").file("pem", "key")
	add(l, &hubble.ServerName, "hubble-server-name", "",
		"with tls://: the name in the relay's certificate, such as x.hubble-relay.cilium.io (default the host)")
	l.array(&f.Recording.HubbleFiles, "hubble-file",
		"at the start, record the flows in this output of \"hubble observe -o jsonpb\"; repeatable").file()
	add(l, &f.shared.dropEvents, "hubble-drop-events", false,
		"give pods whose connections are dropped a Warning event with the cause; it needs the right to create and patch events")
	l.heading("Common flags", "")
	add(l, &f.shared.Config, settings.FileFlag, "", "YAML file with settings").file("yaml", "yml")
	add(l, &cfg.StateDir, "state-dir", "", "directory of the log and the flow record (default ~/.local/state/varve/recorder)").folder()
	add(l, &cfg.Socket, "socket", "",
		"unix socket of the API (default ~/.local/state/varve/recorder.sock, where commands look if no agent runs)")
	for _, name := range sharedWithRecorder {
		cmd.Flags().AddFlag(all.Flags().Lookup(name))
	}
	closePort(cmd.Flags().Lookup("cluster-address"))
	cfg.ClusterAddress = agent.ClusterAddressOff
}

// UseContext makes the global flag --context mean what it does for kubectl. Call it before the settings are loaded.
func UseContext(flags *pflag.FlagSet) error {
	global, own := flags.Lookup("context"), flags.Lookup("kube-context")
	switch {
	case global == nil || !global.Changed:
		return nil
	case own.Changed && own.Value.String() != global.Value.String():
		return errors.New("context, kube-context: both name the cluster to follow; give one")
	}
	return flags.Set(own.Name, global.Value.String())
}

func closePort(flag *pflag.Flag) {
	flag.DefValue = agent.ClusterAddressOff
	flag.Usage = "[ADDRESS]:PORT for remote clients, subscribers and followers, such as :4747"
}

// Fill checks the settings, and completes Config and Recording.
func (f *Recorder) Fill(stderr io.Writer) (err error) {
	cfg := &f.Config
	if cfg.StateDir == "" || cfg.Socket == "" {
		own := socket.OfRecorder()
		if own == "" {
			return errors.New("state-dir, socket: this user has no home directory; give both")
		}
		if cfg.StateDir == "" {
			cfg.StateDir = filepath.Join(filepath.Dir(own), "recorder")
		}
		if cfg.Socket == "" {
			cfg.Socket = own
			if err := os.MkdirAll(filepath.Dir(own), 0o700); err != nil {
				return err
			}
		}
	}
	cfg.PolicySettings, err = f.shared.peers.settings(false)
	if err != nil {
		return err
	}
	if f.shared.UI != (agent.UI{}) {
		cfg.UI = &f.shared.UI
	}
	cfg.Logger, err = newLogger(stderr, f.shared.logLevel, f.shared.logFormat)
	if err != nil {
		return err
	}
	f.Recording.Source, err = kubernetes.NewRecorder(f.kubeconfig, f.kubeContext, f.recordUsers, cfg.Logger)
	if err == nil && f.shared.dropEvents {
		cfg.DropEvents = f.Recording.Source.PodWarner()
	}
	return err
}
