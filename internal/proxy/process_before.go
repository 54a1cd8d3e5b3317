//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/timing"
)

// proxyServer answers calls on the proxy's unix socket.
type proxyServer struct {
	*dns.Proxy
	web     *l7.Proxy
	next    link.Proxy // the next proxy, which answers on the socket after this one
	release func()     // frees the socket, and the port of the metrics
}

var _ link.Proxy = (*proxyServer)(nil)

// LoadRules implements link.Proxy, for both proxies.
func (r *proxyServer) LoadRules(ctx context.Context, rules *link.Rules) error {
	err := r.Proxy.LoadRules(ctx, rules)
	if errors.Is(err, link.ErrOtherNode) {
		return err
	}
	return errors.Join(err, r.web.LoadRules(rules))
}

// HandOver implements link.Proxy.
func (r *proxyServer) HandOver(ctx context.Context) error {
	if err := r.HandOverTo(ctx, r.next); err != nil {
		return err
	}
	r.release()
	return nil
}

const (
	// oldProxyTimeout is the timeout for calls to the running proxy.
	oldProxyTimeout = 3 * time.Second
	// handOverTimeout is how long a proxy that still answers may wait for its disk before it hands over.
	handOverTimeout = time.Minute
)

// oldProxy is the proxy that is already running on this node.
type oldProxy struct {
	proxy  *LinkClient
	pid    int
	logger *slog.Logger
}

// findOldProxy returns the proxy that answers on the socket, or nil if there is none. If another program
// answers, the error names it.
func findOldProxy(ctx context.Context, cfg *ProcessConfig) (*oldProxy, error) {
	if err := awaitSocket(ctx, cfg); err != nil {
		return nil, err
	}
	pid, listens := child.ListenerOf(cfg.Socket)
	if !listens {
		return nil, nil
	}
	b := &oldProxy{proxy: NewLinkClient(cfg.Socket), pid: pid, logger: cfg.Logger}
	wait, cancel := child.WithPatience(ctx, pid, oldProxyTimeout)
	defer cancel()
	s, err := b.proxy.Status(wait)
	switch {
	case err != nil && wait.Err() == nil:
		return nil, fmt.Errorf("socket %s: process %d uses it, and is not a DNS proxy; choose another --dns-socket: %w", cfg.Socket, pid, err)
	case err == nil && (s.Cluster != cfg.Cluster || s.Node != cfg.Node):
		return nil, fmt.Errorf("socket %s: the DNS proxy of node %s/%s, process %d, uses it; choose another --dns-socket", cfg.Socket, s.Cluster,
			s.Node, pid)
	}
	return b, nil
}

// takeOver makes the running proxy hand over. If it cannot, because it hangs or is too old, end kills it. Its open
// questions are then lost.
func (b *oldProxy) takeOver(ctx context.Context) error {
	defer b.proxy.Close()
	wait, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	go func() {
		defer cancel()
		for timing.Sleep(wait, oldProxyTimeout/3) && b.answers(wait) {
		}
	}()
	err := b.proxy.HandOver(wait)
	if err == nil {
		b.logger.Info("the old DNS proxy has handed over", "pid", b.pid)
		return nil
	}
	b.logger.Warn("the old DNS proxy cannot hand over, and is killed", "pid", b.pid, "error", err)
	if b.pid == 0 {
		return nil // it runs in another container, so this process cannot end it
	}
	return Process{PID: b.pid}.Stop()
}

// answers returns false if the running proxy hangs. Another error can mean that it has just released its socket.
func (b *oldProxy) answers(ctx context.Context) bool {
	wait, cancel := child.WithPatience(ctx, b.pid, oldProxyTimeout*2/3)
	defer cancel()
	_, err := b.proxy.Status(wait)
	return err == nil || wait.Err() == nil
}
