// Package agentflags turns flags into the configuration of the agent and of the recorder. It has the flags that belong to
// no feature, and the values of the Helm chart that describe its pods.
package agentflags

import (
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/socket"
)

// Agent has the flags of `varve agent`.
type Agent struct {
	// Config is the file with settings.
	Config string

	flags               *pflag.FlagSet
	logLevel, logFormat string
}

// AddAll adds all flags of the agent to cmd, and sets the defaults of c. file is the default configuration file.
func (a *Agent) AddAll(cmd *cobra.Command, c *node.Config, file string) {
	a.flags = cmd.Flags()
	a.list(c, file).AddTo(cmd)
}

// Set returns the agent's flags, for a command that needs some of its settings. file is the default
// configuration file.
func Set(file string) *pflag.FlagSet {
	cmd := new(cobra.Command)
	new(Agent).AddAll(cmd, new(node.Config), file)
	return cmd.Flags()
}

// Settings returns all flags of the agent and all values of the Helm chart, in the order of the help.
func Settings() []*setting.Setting { return new(Agent).list(new(node.Config), "").All() }

func (a *Agent) list(c *node.Config, file string) *setting.List {
	l := new(setting.List)
	l.Under(setting.Common)
	l.Add(&a.Config, setting.FileFlag, file, "YAML file with settings; the default file may be missing").
		NoValue(setting.FixedByMounts).File("yaml", "yml")
	l.Add(&c.StateDir, "state-dir", node.DefaultStateDir, "directory of the log, its history and snapshots").
		NoValue(setting.FixedByMounts).Folder()
	l.Add(&c.Socket, "socket", socket.Default, "unix socket of the agent's API").NoValue(setting.FixedByMounts)
	l.Add(&c.Node, "node-name", "", "name of this node (default the stored name, or the hostname)").NoValue(setting.FromKubernetes)
	l.Add(&c.Cluster, "cluster-name", "", "name of the cluster (default \"default\" for a new one)").
		Helm("cluster.name").Preset("default").Example("blue").Always().Pods(setting.AgentPod, setting.ProxyPod).
		Schema(`type: [string, integer], pattern: "^[-0-9A-Za-z_.]*$"`).Recorder()
	l.Choice(&a.logLevel, "log-level", "info", "least severe level to log: debug, info, warn, error", setting.LogLevels...).
		Helm("logOptions.level").Example("warn").Pods(setting.AgentPod, setting.ProxyPod).Needs("debug.enabled=false").Recorder()
	l.Value("debug.enabled", "false", "the same as logOptions.level debug")
	agent.Register(l, c)

	l.Under(setting.Flows)
	l.Choice(&a.logFormat, "log-format", "text", "format of the agent's own log: text, json", setting.LogFormats...).
		Helm("logOptions.format").Example("json").Pods(setting.AgentPod, setting.ProxyPod).Recorder()
	addPods(l)
	return l
}

// Fill checks the flags, and completes c from them. Its errors name the setting.
func (a *Agent) Fill(c *node.Config, stderr io.Writer) (err error) {
	c.Logger, err = setting.NewLogger(stderr, a.logLevel, a.logFormat)
	if err != nil {
		return err
	}
	c.Defaulted.StateDir = !a.flags.Changed("state-dir")
	return c.Fill(a.flags, false)
}
