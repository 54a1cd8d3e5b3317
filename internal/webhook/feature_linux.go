package webhook

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"

	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings, the listener, its line of `varve status` and its metric.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descReviews) },
		Scrape:   a.scrape,
		Steps:    node.Steps{Serve: a.serve},
		Recorder: node.Steps{Serve: a.serve},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	address   string // a unix socket or a TCP address; empty: nowhere
	secretDir string
	counts    counts
}

var descReviews = metrics.Counter("webhook_reviews_total",
	"Writes that this node has reviewed for the admission webhook. The result is clear, warned, hidden (the user may not see flows), "+
		"late (the replay of the day took too long) or failed.", "result")

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Kubernetes)
	l.Add(&a.address, "webhook-address", "", "unix socket, or [HOST]:PORT, of the admission webhook that warns of writes that would "+
		"cut connections; the Helm value webhook.enabled sets it (empty: nowhere)").Recorder()
	l.Add(&a.secretDir, "webhook-secret-dir", "",
		"for a port in --webhook-address: folder with the files tls.crt, tls.key and token, and optionally client-ca.crt").
		Recorder().NoValue("the pod varve-webhook has the Secret, so that workers do not get it").Folder()
	l.Value("webhook.enabled", "false", "`kubectl apply` warns of connections that a change would cut; see docs/policy/warnings.md").
		Needs("hubble.enabled=true")
	l.Value("webhook.clientCA", `""`, "the CA of the API server's client certificate for webhooks, in PEM. If set, only that may call").
		Needs("webhook.enabled=true")
}

func (a *agent) scrape(_ *node.Agent, s metrics.Scrape) {
	if a.address == "" {
		return
	}
	for r, name := range resultNames {
		s.Set(descReviews, float64(a.counts.of[r].Load()), name)
	}
}

func (a *agent) serve(ctx context.Context, n *node.Agent) error {
	if a.address == "" {
		return nil
	}
	provider, ok := n.Logins.(orchestrator.AdmissionProvider)
	if !ok {
		return fmt.Errorf("%w: webhook-address: needs --kubernetes", component.ErrConfig)
	}
	admission := provider.Admission(n.Cluster)
	voters := &witnesses{admission: admission, voters: func() []fanout.Node { return otherVoters(n) }, view: n.Log.View, logger: n.Logger}
	n.API.Provide(voters)
	r := &reviewer{
		admission:  admission,
		view:       n.Log.View,
		records:    n.Past,
		tunnelPort: uint16(n.API.TunnelPort),
		replay:     &hurriedReplay{service: func() replayer { return n.Served().Use[replayer]() }, turn: make(chan struct{}, 1)},
		filter:     func() teamFilter { return n.Served().Use[teamFilter]() },
		tell:       voters.tell,
		counts:     &a.counts,
		logger:     n.Logger,
	}
	l, handler, err := a.listen(ctx, n, r.handler())
	if err != nil {
		return fmt.Errorf("%w: %w", component.ErrConfig, err)
	}
	n.Components.OnClose(func() error { l.Close(); return nil }) // usually the server has closed it already
	n.Components.Add(component.Func(func(ctx context.Context) error { return serve(ctx, l, handler, n.Logger) }))
	n.AddStatusLine("webhook", a.counts.status)
	return nil
}

func otherVoters(n *node.Agent) (all []fanout.Node) {
	for _, p := range n.Peers.Voters() {
		if p.ID != n.ID.ServerID {
			all = append(all, fanout.Node{Name: p.Name, HTTP: n.Peers.HTTP(), URL: "https://" + p.ID})
		}
	}
	return all
}

// listen opens a socket that only the agent's own user may use, or a port with a gate.
func (a *agent) listen(ctx context.Context, n *node.Agent, reviews http.Handler) (net.Listener, http.Handler, error) {
	if filepath.IsAbs(a.address) {
		l, err := serving.Bind(a.address, "", "")
		if err != nil {
			return nil, nil, fmt.Errorf("webhook-address: %w", err)
		}
		return l, reviews, nil
	}
	g, err := openGate(a.secretDir, n.Logger)
	if err != nil {
		return nil, nil, fmt.Errorf("webhook-secret-dir: %w", err)
	}
	l, err := n.Listen.Listen(ctx, "tcp", a.address)
	if err != nil {
		return nil, nil, fmt.Errorf("webhook-address: %w", err)
	}
	n.CredentialFiles = append(n.CredentialFiles, g.secret.Err)
	return g.secure(l), g.guard(reviews), nil
}
