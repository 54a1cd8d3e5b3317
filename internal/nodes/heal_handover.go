package nodes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
)

const (
	// senderTimeout is how long a worker of a small cluster may take to see a request, and to connect.
	senderTimeout = 20 * time.Second
	// transferTimeout covers a history of 10 GiB at 100 Mbit/s.
	transferTimeout = 20 * time.Minute
)

// send gives this node's log to each machine that has asked for it.
func (h *Healer) send(ctx context.Context, receivers []epoch.Peer) error {
	var errs []error
	for _, to := range receivers {
		c, err := h.Key.Dial(ctx, to.Address, to.Key)
		if err == nil {
			h.Logger.Warn("the voters are gone for good, so this worker hands its log over", "to", to.Name)
			err = transfer(ctx, c, func() error { return WriteHandover(ctx, c, h.StateDir, h.Logger) })
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("log for node %s: %w", to.Name, err))
		}
	}
	return errors.Join(errs...)
}

// receive waits for the log of a worker.
func (h *Healer) receive(ctx context.Context, d epoch.Decision) (received *HandoverLog, _ error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", h.Listen)
	if err != nil {
		return nil, fmt.Errorf("cluster-address: %w", err)
	}
	waiting, cancel := context.WithTimeout(ctx, senderTimeout+time.Duration(d.Offers)*perNode)
	defer cancel()
	c, err := h.Key.Accept(waiting, l, d.Peer.Key)
	if err == nil {
		err = transfer(ctx, c, func() (err error) {
			received, err = ReadHandover(ctx, c, h.StateDir, d.Peer.Name)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("log of node %s: %w; if that machine is gone for good, delete its Node", d.Peer.Name, err)
	}
	return received, nil
}

// transfer calls use, and closes the connection after it, or when it takes too long.
func transfer(ctx context.Context, c net.Conn, use func() error) error {
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	return use()
}
