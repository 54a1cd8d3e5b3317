package nodes

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file lets the nodes of a cluster find each other after voters have got other addresses (ADR 68). A
// node learns a new address from the log, but it needs a voter to get the log.

const (
	// reconnectInterval is the pause between two attempts, and the time limit of one connection.
	reconnectInterval = 3 * time.Second
	// callsAtOnce limits the connections of [CallMissing].
	callsAtOnce = 64
)

// CallMissing connects to the nodes that do not report to this one, until ctx ends. So they see from which address
// this node connects now. missing returns their names; none unless this node is the leader.
func CallMissing(ctx context.Context, p *port.Port, view func() fsm.View, missing func() []string) {
	for timing.Sleep(ctx, reconnectInterval) {
		var calls errgroup.Group
		calls.SetLimit(callsAtOnce)
		for _, name := range missing() {
			n, ok := view().Node(name)
			if !ok || n.PeerAddress == "" {
				continue
			}
			calls.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, reconnectInterval)
				defer cancel()
				c, err := p.Dial(ctx, n.PeerAddress, port.API, n.ServerID)
				if err != nil {
					return err
				}
				return c.Close()
			})
		}
		_ = calls.Wait() // most such nodes are down, and the cluster's status says that they are silent
	}
}

// LocateVoters looks for a node of the cluster at the result of address whenever cutOff returns an error, until ctx ends. The
// result is "HOST:PORT", or empty if there is no place to look.
func LocateVoters(ctx context.Context, p *port.Port, address func() string, cutOff func() error, logger *slog.Logger) {
	for warned := false; timing.Sleep(ctx, reconnectInterval); {
		at := address()
		if at == "" || cutOff() == nil {
			warned = false
			continue
		}
		if err := p.Locate(ctx, at); err != nil && !warned && ctx.Err() == nil {
			warned = true
			logger.Warn("this node looks for its voters, but no node of the cluster answers at this address", "address", at, "error", err)
		}
	}
}
