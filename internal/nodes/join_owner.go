//go:build linux

package nodes

import (
	"context"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
)

// noteOwner prepares the file that says to which cluster of the orchestrator the log belongs. anew says that the node has
// just got its log from that cluster, or from its administrator.
func (n JoinConfig) noteOwner(ctx context.Context, anew bool) error {
	if anew {
		return epoch.Owner{}.Save(n.StateDir)
	}
	if _, found, err := epoch.LoadOwner(n.StateDir); found || err != nil {
		return err
	}
	identity, err := os.Stat(filepath.Join(n.StateDir, cluster.IdentityFile))
	if err != nil {
		return err
	}
	owner := epoch.Owner{Created: identity.ModTime()}
	// A damaged history is reported when the log opens.
	_ = n.readLog(ctx, func(_ *past.Past, view fsm.View) error { // the owner then stays as it is above
		if view.Epoch() == 0 { // it has never followed an orchestrator
			owner = epoch.Owner{}
		}
		return nil
	})
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := owner.Save(n.StateDir); err != nil { // a node with a full disk must start all the same
		n.Logger.Warn("cannot store to which Kubernetes cluster the log belongs", "error", err)
	}
	return nil
}

// LeaveFormerCluster disconnects the containers of a log that belongs to another cluster of the orchestrator, and sets
// the log aside. It uses StateDir, DNSSocket, Speaker, Kernel, Release and Logger.
func (n JoinConfig) LeaveFormerCluster(ctx context.Context, own cluster.Identity) error {
	n.Logger.Warn("this node's log belongs to a former Kubernetes cluster, so the node joins anew")
	return n.giveUp(ctx, own, func() error { return nil })
}

// belongs reports whether the node's log belongs to the registry's cluster, and stores the first yes.
func (n *JoinWatcher) belongs(ctx context.Context) (bool, error) {
	now, belongs, err := n.owner.Check(ctx, n.Registry, func(line string) bool {
		token, err := trust.ParseToken(line)
		return err == nil && token.CheckAuthority(n.Authority()) == nil
	})
	if belongs && n.owner.UID == "" {
		n.owner = now
		if now.Save(n.StateDir) != nil {
			n.Logger.Warn("cannot store to which Kubernetes cluster the log belongs; the next start tries again")
		}
	}
	return belongs, err
}
