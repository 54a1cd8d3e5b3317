package login

import (
	"context"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings and the listener at which the orchestrator's users log in.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Steps:    node.Steps{Serve: a.serve},
		Recorder: node.Steps{Serve: a.serve},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	address string // a unix socket or a loopback address; empty: nowhere
}

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Kubernetes)
	l.Add(&a.address, "login-address", "", "unix socket, or 127.0.0.1:PORT, "+
		"at which users of Kubernetes log in with kubectl varve; the Helm value access.enabled sets it (empty: nowhere)").Recorder()
	l.Value("access.enabled", "false", "RBAC decides who sees a namespace with `kubectl varve`; see docs/operations/kubectl.md")
	l.Value("access.groups", "[]", "the groups that may log in, such as system:authenticated").
		Schema("items: {type: string, minLength: 1}").Needs("access.enabled=true")
	l.Value("access.aggregateToView", "true", "who has the role view, edit or admin in a namespace sees its connections").
		Needs("access.enabled=true")
}

func (a *agent) serve(ctx context.Context, n *node.Agent) error {
	if a.address == "" {
		return nil
	}
	p, err := OpenPortal(ctx, PortalConfig{Address: a.address, Provider: n.Logins, API: n.HandlerFor, Logger: n.Logger})
	if err == nil {
		n.Components.Add(p)
	}
	return err
}
