package jetstream

import (
	"cmp"
	"context"
	"path/filepath"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of JetStream, the part that sends the log there, and its metric.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descBehind) },
		Scrape:   scrape,
		Steps:    node.Steps{Observe: a.openFeed},
		Recorder: node.Steps{Observe: a.openFeed},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	urls                 string // separated by commas; empty: the feature is off
	credentials, subject string
}

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.History)
	l.Group("jetstream", "send each event to a stream of your NATS JetStream; see docs/log/jetstream.md")
	l.Add(&a.urls, "jetstream", "",
		"send each event to a JetStream stream at these NATS servers: nats://HOST:PORT or tls://HOST:PORT, separated by commas").
		Helm("jetstream.url").Comment("nats://HOST:4222 or tls://HOST:4222; separate several with commas").Example("nats://a:4222,nats://b:4222").
		Schema(`pattern: "^((nats|tls|wss?)://[^@]+)?$"`).Recorder()
	l.Add(&a.credentials, "jetstream-credentials", "", "with --jetstream: folder with credentials for the NATS servers: "+
		"user and password, token, nats.creds or nkey; ca.crt, tls.crt and tls.key").
		NoValue("Secrets have the passwords").Recorder().Folder()
	l.Add(&a.subject, "jetstream-subject", "",
		"with --jetstream: NATS subject of the events, to which their kind is added (default varve.CLUSTER)").
		Helm("jetstream.subject").Comment(`to which the kind of each event is added; "": varve.CLUSTER`).Example("audit.prod").
		Schema(`pattern: "^([A-Za-z0-9_-]+([.][A-Za-z0-9_-]+)*)?$"`).Needs("jetstream.url=...").Recorder()
}

func (a *agent) checkSettings(c *node.Config, p *setting.Problems) {
	a.credentials = cmp.Or(a.credentials, c.JetStreamSecret)
	if a.urls != "" {
		err := CheckURLs(a.urls)
		p.Refuse(err != nil, "jetstream: %w", err)
	}
	if a.subject != "" {
		err := CheckSubject(a.subject)
		p.Refuse(err != nil, "jetstream-subject: %w", err)
		p.Refuse(a.urls == "", "jetstream-subject: it has no effect; also give jetstream, such as nats://HOST:4222")
	}
	p.Refuse(a.urls == "" && a.credentials != "",
		"jetstream-credentials: they have no effect; also give jetstream, such as nats://HOST:4222")
}

// openFeed adds the part with which a voter sends the log to JetStream while it leads.
func (a *agent) openFeed(_ context.Context, n *node.Agent) error {
	if a.urls == "" {
		return nil
	}
	if !n.Votes {
		n.Components.Add(component.Status(CheckName, func(context.Context) (string, error) {
			return "the voters send the log; `varve cluster status` shows their problems", nil
		}))
		return nil
	}
	feed := New(Config{
		URLs: a.urls, Credentials: a.credentials, Subject: a.subject, Cluster: n.Cluster, Node: n.Node,
		File: filepath.Join(n.StateDir, "jetstream.json"), Log: n.Log, Past: n.Past, Leads: n.Leads, Logger: n.Logger,
		Fetching: func() bool { return len(n.Log.History().Awaited()) > 0 },
	})
	n.Components.Add(feed)
	n.Provide(feed)
	n.HoldHistory(feed.Fed)
	n.CredentialFiles = append(n.CredentialFiles, feed.CredentialsErr)
	n.AboutOthers = append(n.AboutOthers, CheckName)
	return nil
}

var (
	descBehind = metrics.Gauge("jetstream_behind_seconds",
		"Age of the oldest event that this voter has not seen in JetStream; 0 if there is none.")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	if feed, ok := n.Find[*Feed](); ok {
		s.Set(descBehind, feed.Behind().Seconds())
	}
}
