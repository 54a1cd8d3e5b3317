//go:build linux

package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/projections"
)

// The code in dnsclient*.go is the agent's side of the node's DNS proxy. It sends rules to the proxy, records its answers in the
// log, and keeps it running, unless another supervisor does.

// ClientConfig describes the node and its proxy.
type ClientConfig struct {
	Cluster, Node, Version string
	StateDir, BPFRoot      string
	// Socket is the proxy's unix socket.
	Socket string
	// With Child, the agent runs the proxy, with the further arguments Args.
	Child bool
	Args  []string
	Log   interface {
		factLog
		View() fsm.View
	}
	// Behind reports whether events of this node still wait for the log.
	Behind func() bool
	Logger *slog.Logger
}

// Client is the part that talks to the proxy.
type Client struct {
	client *LinkClient
	rules  *dnsRules
	facts  *dnsFacts
	health *dnsHealth
	child  *dnsChild // nil: another supervisor runs the proxy
}

var _ component.Checker = (*Client)(nil)

// NewClient makes the proxy's folder. The proxy need not run yet.
func NewClient(cfg ClientConfig) (*Client, error) {
	dir := ClientDir(cfg.StateDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("directory of the DNS proxy: %w", err)
	}
	client := NewLinkClient(cfg.Socket)
	rules := &dnsRules{
		path:     filepath.Join(dir, "rules"),
		cluster:  cfg.Cluster,
		node:     cfg.Node,
		local:    workload.NewLocal(cfg.Node),
		proxy:    client,
		logger:   cfg.Logger,
		patience: offload.Patience,
	}
	d := &Client{
		client: client,
		rules:  rules,
		facts: &dnsFacts{
			log: cfg.Log, view: cfg.Log.View, proxy: client, cluster: cfg.Cluster, node: cfg.Node,
			actor: "dns-proxy:" + cfg.Node, rewrite: rules.rewrite, logger: cfg.Logger, behind: cfg.Behind,
		},
		health: newDNSHealth(dir, client),
	}
	d.health.socket, d.health.child = cfg.Socket, cfg.Child
	if cfg.Child {
		d.child = newDNSChild(cfg, client, func(err error) {
			rules.firstStart.end()
			d.health.ended(err)
		})
	}
	return d, nil
}

// Proxy returns the connection to the proxy.
func (d *Client) Proxy() link.Proxy { return d.client }

// Rules returns what keeps the proxy's rules consistent with the maps.
func (d *Client) Rules() reconcile.Rules { return d.rules }

// Names returns access to the proxy's open addresses. current returns the tables in force.
func (d *Client) Names(current func() *projections.Tables) *ClientNames {
	return &ClientNames{proxy: d.client, view: d.facts.view, current: current, node: d.facts.node}
}

// Err returns the reason why DNS names cannot be resolved on this node, or nil. It returns at once, and can be called
// at any time.
func (d *Client) Err() error { return d.health.Err() }

// Checks implements [component.Checker].
func (d *Client) Checks() []component.Check {
	return []component.Check{{Name: "dns", Run: func(context.Context) (string, error) { return "the DNS proxy answers", d.Err() }}}
}

// Run appends events about DNS answers and keeps the proxy running, until ctx ends.
func (d *Client) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { d.facts.run(ctx) })
	wg.Go(func() { d.health.run(ctx) })
	if d.child != nil {
		d.rules.firstStart.begin()
		wg.Go(func() { d.child.run(ctx) })
	}
	wg.Wait()
	return nil
}

// Close waits until the rules are saved. The proxy keeps running.
func (d *Client) Close() error {
	d.rules.saving.Wait()
	d.client.Close()
	return nil
}
