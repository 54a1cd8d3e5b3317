//go:build linux

package proxy

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/version"
)

// dnsChild runs the node's DNS proxy as a child process of the agent. When the agent ends, the proxy keeps
// running, and the next agent uses it.
type dnsChild struct {
	args    []string
	version string
	cluster string
	node    string
	socket  string
	proxy   link.Proxy
	ended   func(error) // called with the reason when a proxy ends
	logger  *slog.Logger
}

func newDNSChild(cfg ClientConfig, proxy link.Proxy, ended func(error)) *dnsChild {
	args := append([]string{
		"dns-proxy", "--state-dir", cfg.StateDir, "--bpf-root", cfg.BPFRoot, "--cluster-name", cfg.Cluster, "--node-name", cfg.Node,
		"--dns-socket", cfg.Socket,
	}, cfg.Args...)
	return &dnsChild{
		args:    args,
		version: cfg.Version,
		cluster: cfg.Cluster,
		node:    cfg.Node,
		socket:  cfg.Socket,
		proxy:   proxy,
		ended:   ended,
		logger:  cfg.Logger,
	}
}

// run makes sure that a proxy runs, until ctx ends; then the proxy stays. If the running proxy has another
// version, run starts a new one, which takes over from it without losing a question.
func (d *dnsChild) run(ctx context.Context) {
	child.Keeper{
		Program: os.Executable, Args: d.args, Running: d.runningPID,
		Started: func(pid int, earlier bool) {
			if earlier {
				d.logger.Info("using the DNS proxy that an earlier agent started", "pid", pid)
			} else {
				d.logger.Info("DNS proxy started", "pid", pid)
			}
		},
		Ended: func(err error) {
			d.logger.Error("the DNS proxy ended; it is started again", "error", err)
			d.ended(err)
		},
	}.Run(ctx)
}

// runningPID returns the process id of a running proxy of this node and version that knows all calls, or 0.
func (d *dnsChild) runningPID(ctx context.Context) int {
	pid, _ := child.ListenerOf(d.socket)
	wait, cancel := child.WithPatience(ctx, pid, time.Second)
	defer cancel()
	s, err := d.proxy.Status(wait) // no proxy answers
	if err != nil {
		return 0
	}
	if version.IsBeforeLastRelease(s.Version) {
		d.logger.Warn("the DNS proxy is from a release before the last one, and is replaced: its open queries and connections may be lost; "+
			"an upgrade through the last release keeps them", "version", s.Version, "last_release", version.LastRelease())
	}
	isOurs := s.Cluster == d.cluster && s.Node == d.node && s.Version == d.version
	if !isOurs || s.PID <= 0 {
		return 0
	}
	if unknown, _, _ := unknownCalls(wait, d.socket); len(unknown) > 0 { // builds from source can have the same version
		return 0
	}
	return s.PID
}

// ClientDir returns the folder with the DNS proxy's files: the rules from the agent, and the proxy's own journal
// and logs.
func ClientDir(stateDir string) string { return filepath.Join(stateDir, "dns") }
