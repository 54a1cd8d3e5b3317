//go:build linux

package recorder

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Node describes the recorder itself in the log. It has no addresses, since it may run on a node of the cluster.
type Node struct {
	self.Author
	Keys                 *witnesses.SigningKeys
	Version, PeerAddress string
}

// Announce appends the description, with the next public key, if anything in it is new.
func (n Node) Announce(ctx context.Context) error {
	view := n.Log.View()
	joined := &eventpb.NodeJoined{Name: n.Node, ServerId: n.ServerID, PeerAddress: n.PeerAddress, Version: n.Version}
	newKey := n.Keys.AddPublicKey(view, joined, true)
	old, known := view.Node(n.Node)
	if !known {
		joined.Corrections, joined.Vocabulary = view.MissingCorrections(), upgrade.Vocabulary()
	}
	sameServer := known && old.ServerID == n.ServerID && old.PeerAddress == n.PeerAddress
	upToDate := sameServer && !old.Left && old.Version == n.Version
	if newKey || !upToDate {
		r, err := log.AppendOne(ctx, n.Log, n.OfNode(&eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}))
		if err != nil {
			return fmt.Errorf("describe the recorder in its log: %s: %w", r.Reason, err)
		}
	}
	return n.Keys.PromoteNextKey(n.Log.View())
}
