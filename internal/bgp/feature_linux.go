package bgp

import (
	"context"
	"slices"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/service"
)

// Agent registers the settings of BGP, the part that drives the speaker, and the metrics of its sessions.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Metrics:  DeclareSeries,
		Scrape:   scrape,
		Steps:    node.Steps{Host: a.hostParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	starter      string // of the speaker; empty: speakerChild
	passwordsDir string // empty: the orchestrator has the passwords
}

// The values of --bgp-speaker.
const (
	speakerChild    = "child"    // the agent starts the speaker
	speakerExternal = "external" // another program does, such as systemd
)

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.AtEndOf(setting.LoadBalancers)
	l.Add(&a.starter, "bgp-speaker", "", "who starts the program varve-bgp while the node has BGP: "+
		"child (the agent) or external (another program, such as systemd) (default \"child\")")
	l.Add(&a.passwordsDir, "bgp-passwords-dir", "",
		"folder with a file for each password of BGP sessions, named like its authSecretRef (default: Secrets of Kubernetes)").
		NoValue("Secrets have the passwords")
	l.Value("bgpControlPlane.resources", "{requests: {cpu: 10m, memory: 32Mi}}",
		"of the container with the BGP speaker; see docs/load-balancing/bgp.md").
		Schema(setting.IsResources)
}

func (a *agent) checkSettings(_ *node.Config, p *setting.Problems) {
	p.Refuse(!slices.Contains([]string{"", speakerChild, speakerExternal}, a.starter), "bgp-speaker: %q; give %s or %s",
		a.starter, speakerChild, speakerExternal)
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	c := Config{
		Node:        n.Node,
		Folder:      speakerlink.FolderOf(n.Socket),
		External:    a.starter == speakerExternal,
		Passwords:   Files(a.passwordsDir),
		Serving:     n.Use[*service.Balancer]().Err,
		Masquerades: n.MasqueradesEverywhere(),
		Logger:      n.Logger,
	}
	if o := n.Orchestrator; o != nil {
		c.Replaced = func(ctx context.Context) (bool, error) { return o.Replaced(ctx, n.Node) }
		if a.passwordsDir == "" {
			c.Passwords = Passwords{Read: o.BGPPassword, Every: node.SecretInterval}
		}
	}
	speaker := New(c)
	n.Provide(speaker)
	n.API.Provide(speaker)
	n.AboutOthers = append(n.AboutOthers, CheckName)
	return []component.Component{speaker}
}

func scrape(n *node.Agent, s metrics.Scrape) {
	if speaker, ok := n.Find[*BGP](); ok {
		speaker.Scrape(s)
	}
}
