package agentflags

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/recorder"
	"github.com/varve-net/varve/internal/x/socket"
)

// Recorder are the settings of `varve recorder`.
type Recorder struct {
	Config    node.Config
	Recording recorder.Sources

	shared                  Agent
	kubeconfig, kubeContext string
	recordUsers, dropEvents bool
}

// AddAll adds all flags of the recorder.
func (a *Recorder) AddAll(cmd *cobra.Command) {
	c, hubble := &a.Config, &a.Recording.Hubble
	ofAgent := a.shared.list(c, "")
	a.shared.flags = cmd.Flags()
	c.Group, c.ReaderGroup, c.DNSProxy = "", "", node.DNSProxyOff

	l := new(setting.List)
	l.Under(setting.Heading{Title: "The cluster and its flows"})
	l.Add(&a.kubeconfig, "kubeconfig", "",
		"follow the cluster of this file (default $KUBECONFIG, ~/.kube/config, or the pod's own cluster)").File()
	l.Add(&a.kubeContext, "kube-context", "",
		"follow the cluster of this context of Kubernetes, as --context does (default the current one)")
	l.Add(&a.recordUsers, "k8s-record-users", false,
		"make users the authors of changes; it needs the chart's admission policy (history.recordUsers)")
	l.Add(&hubble.Server, "hubble", "", "record the flows of Hubble Relay at HOST:PORT, tls://HOST:PORT or unix:///PATH")
	l.Add(&hubble.CAFile, "hubble-ca-file", "",
		"with tls://: PEM file with the CA of the relay (default the system's CAs)").File("pem", "crt")
	l.Add(&hubble.CertFile, "hubble-cert-file", "", "with tls://: PEM file with a client certificate").File("pem", "crt")
	l.Add(&hubble.KeyFile, "hubble-key-file", "", "with tls://: PEM file with the key of --hubble-cert-file").File("pem", "key")
	l.Add(&hubble.ServerName, "hubble-server-name", "",
		"with tls://: the name in the relay's certificate, such as x.hubble-relay.cilium.io (default the host)")
	l.Array(&a.Recording.HubbleFiles, "hubble-file",
		"at the start, record the flows in this output of \"hubble observe -o jsonpb\"; repeatable").File()
	l.Add(&a.dropEvents, "hubble-drop-events", false,
		"give pods whose connections are dropped a Warning event with the cause; it needs the right to create and patch events")
	l.Under(setting.Common)
	l.Add(&a.Recording.Assertions, "assertions", "",
		"file or folder with the manifests of all assertions, such as a mounted ConfigMap; it is read again every 2 s").File("yaml", "yml")
	l.Add(&a.shared.Config, setting.FileFlag, "", "YAML file with settings").File("yaml", "yml")
	l.Add(&c.StateDir, "state-dir", "", "directory of the log and the flow record (default ~/.local/state/varve/recorder)").Folder()
	l.Add(&c.Socket, "socket", "",
		"unix socket of the API (default ~/.local/state/varve/recorder.sock, where commands look if no agent runs)")
	l.AddTo(cmd)
	for _, s := range ofAgent.All() {
		if s.InRecorder {
			cmd.Flags().AddFlag(s.Flag)
		}
	}
	closePort(cmd.Flags().Lookup("cluster-address"))
	c.ClusterAddress = node.ClusterAddressOff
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
	flag.DefValue = node.ClusterAddressOff
	flag.Usage = "[ADDRESS]:PORT for remote clients, subscribers and followers, such as :4747"
}

// Fill checks the settings, and completes Config and Recording.
func (a *Recorder) Fill(stderr io.Writer) (err error) {
	c := &a.Config
	if c.StateDir == "" || c.Socket == "" {
		own := socket.OfRecorder()
		if own == "" {
			return errors.New("state-dir, socket: this user has no home directory; give both")
		}
		if c.StateDir == "" {
			c.StateDir = filepath.Join(filepath.Dir(own), "recorder")
		}
		if c.Socket == "" {
			c.Socket = own
			if err := os.MkdirAll(filepath.Dir(own), 0o700); err != nil {
				return err
			}
		}
	}
	c.Logger, err = setting.NewLogger(stderr, a.shared.logLevel, a.shared.logFormat)
	if err != nil {
		return err
	}
	if err := c.Fill(a.shared.flags, true); err != nil {
		return err
	}
	a.Recording.Source, err = kubernetes.NewRecorder(a.kubeconfig, a.kubeContext, a.recordUsers, c.Logger)
	if err == nil && a.dropEvents {
		c.DropEvents = a.Recording.Source.PodWarner()
	}
	return err
}
