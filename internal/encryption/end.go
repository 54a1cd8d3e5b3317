//go:build linux

package encryption

import (
	"context"
	"fmt"
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// end turns off the encryption that an earlier agent with --enable-ipsec has set up. First this
// node sends in clear text, then it tells others in the log to do the same, and last it stops accepting
// encrypted packets.
func (c Config) end(ctx context.Context) {
	try := func() error {
		if err := c.unseal(ctx); err != nil {
			return err
		}
		me, ok := c.View().Node(c.Node)
		said := ok && me.Encryption != nil
		var accept dataplane.Encryption
		if said { // others still send encrypted packets
			accept = dataplane.Encryption{Port: c.Settings.Port, AcceptNodes: true}
		}
		kernel, err := c.Kernel(accept)
		if err != nil { // then there is no IPsec, and nothing to turn off
			kernel = nil
		} else {
			defer kernel.Close()
			if _, err := kernel.Direct(ctx, nil); err != nil {
				return err
			}
		}
		if said {
			if err := c.announce(ctx, &eventpb.NodeEncrypted{Name: c.Node}); err != nil || !timing.Sleep(ctx, encryptionEnds) {
				return err
			}
		}
		if kernel == nil {
			return nil
		}
		return kernel.End(ctx)
	}
	for err := try(); err != nil; err = try() {
		c.Logger.Warn("encryption could not be turned off; it is tried again", "error", err)
		if !timing.Sleep(ctx, component.Retry) {
			return
		}
	}
}

// encryptionEnds is how long this node still accepts encrypted packets after it has announced the end of encryption.
const encryptionEnds = 10 * time.Second

// announce announces in the log what this node can receive.
func (c Config) announce(ctx context.Context, what *eventpb.NodeEncrypted) error {
	if _, err := c.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: what}}); err != nil {
		return fmt.Errorf("tell others what this node can receive: %w", err)
	}
	return nil
}
