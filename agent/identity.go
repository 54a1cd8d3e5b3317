package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns/process"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/past"
)

// findIdentity sets the node's identity: the one in the state directory if there is one, or else a new one,
// by joining a cluster or starting one.
func (n *node) findIdentity(ctx context.Context) error {
	id, err := cluster.LoadIdentity(n.StateDir)
	known := err == nil
	if !known && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if n.Orchestrator != nil {
		if err := n.askOrchestrator(ctx, !known || n.removed); err != nil {
			return err
		}
	}
	switch {
	case n.change != nil, n.registry() != nil && (!known || n.removed):
		id, err = n.enterEpoch(ctx, id)
	case n.invitation != nil, n.Token != "" && (!known || n.removed || member.MayJoin(n.StateDir, id.ServerID)):
		n.met.NotReady("the node is joining a cluster")
		id, err = n.join(ctx, id)
	case !known:
		id, err = n.found(ctx, 0)
	}
	if err == nil {
		err = member.BeginEpoch(ctx, n.StateDir, n.Logger)
	}
	if err != nil {
		return err
	}
	if n.Cluster != "" && n.Cluster != id.Cluster || n.Node != id.Node {
		_, err := cluster.LoadOrCreateIdentity(n.StateDir, cmp.Or(n.Cluster, id.Cluster), n.Node)
		return err
	}
	n.identity, n.Cluster, n.votes = id, id.Cluster, member.Votes(n.StateDir)
	return nil
}

// join makes this machine a node of another cluster. own is its identity until now, if it has one. The
// machine gives it up only when the new cluster has accepted it.
func (n *node) join(ctx context.Context, own cluster.Identity) (none cluster.Identity, err error) {
	if n.ClusterAddress == ClusterAddressOff {
		return none, fmt.Errorf("%w: cluster-address: is off, but a node needs one to join a cluster", ErrConfig)
	}
	var joined *member.Joined
	if err := n.giveUp(ctx, own, func() (err error) {
		if own.Node != "" && !n.Reset {
			if err := n.mayLeave(ctx, own); err != nil {
				return err
			}
		}
		slow := time.AfterFunc(joinTakes, func() {
			n.Logger.Info("no answer yet; if this machine lost its disk, the cluster waits until the old one has been silent, by default for 30 seconds", "node", n.Node)
		})
		defer slow.Stop()
		joined, err = n.joinAny(ctx, n.joinRequest())
		return err
	}); err != nil {
		return none, err
	}
	if err := joined.Save(n.StateDir); err != nil {
		return none, err
	}
	n.Logger.Info("joined the cluster", "cluster", joined.Cluster, "node", joined.Node)
	return joined.Identity, nil
}

// joinRequest describes this machine for a cluster that it wants to join.
func (n *node) joinRequest() member.JoinRequest {
	listen := n.ClusterAddress
	if host := n.advertised(); host != "" && len(n.NodeAddresses)+len(n.machineAddresses) > 0 {
		_, number, _ := net.SplitHostPort(listen)
		listen = net.JoinHostPort(host, number)
	}
	a := member.JoinRequest{
		Token: n.Token, Node: n.Node, PeerAddress: listen, Version: n.Version, Zone: n.Zone, Worker: n.Worker, Cluster: n.Cluster,
	}
	a.StateDir = n.StateDir
	for _, r := range []netip.Prefix{n.IPv4Range, n.IPv6Range} {
		if r.IsValid() {
			a.Ranges = append(a.Ranges, r.String())
		}
	}
	return a
}

// giveUp calls first, and then gives up the machine's old identity and log, if it has any.
func (n *node) giveUp(ctx context.Context, own cluster.Identity, first func() error) (err error) {
	var left []dataplane.Leftover
	if own.Node != "" {
		// This fails if the machine's own agent still runs. So it comes before the cluster records a new node.
		var release func() error
		if left, release, err = dataplane.Leftovers(ctx, dataplane.Config{PinDir: n.BPFRoot, HostRecord: HostRecord(n.StateDir)}, endpoint.HostPrefix); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, release()) }()
	}
	if err := first(); err != nil {
		return err
	}
	// There is a log without an identity if a crash has interrupted leave.
	if _, err := os.Stat(filepath.Join(n.StateDir, "log")); own.Node != "" || err == nil {
		return n.leave(ctx, own, left)
	}
	return nil
}

// joinTakes is how long joining normally takes at most.
const joinTakes = 5 * time.Second

// leave gives up the machine's old identity. It moves the old log to another folder, and removes its
// endpoints from the kernel. Otherwise the machine would keep addresses that the cluster gives to others.
func (n *node) leave(ctx context.Context, own cluster.Identity, left []dataplane.Leftover) (err error) {
	for _, l := range left {
		if l.Remove != nil {
			err = errors.Join(err, l.Remove())
		}
	}
	if err != nil {
		return err
	}
	// The proxy would keep the old maps and files. It ends last, because a supervisor may start it again at once.
	if proxy, ok := process.Find(ctx, n.DNSSocket); ok && proxy.Cluster == own.Cluster && proxy.Node == own.Node {
		defer func() {
			if err := proxy.Stop(); err != nil {
				n.Logger.Warn("the old DNS proxy could not be ended; it ends by itself when it notices the new folder", "error", err)
			}
		}()
	}
	aside := asideFolder(n.StateDir)
	n.Logger.Warn("the machine's old log was moved to another folder", "cluster", own.Cluster, "to", aside)
	return errors.Join(moveAside(n.StateDir, aside), process.Dismiss(filepath.Join(aside, process.StateDir)))
}

// mayLeave returns an error if the old log has endpoints on this machine, because the new log would not have
// them.
func (n *node) mayLeave(ctx context.Context, own cluster.Identity) error {
	a, err := past.OpenArchive(ctx, n.StateDir, n.Logger)
	if err != nil {
		return err
	}
	head, _ := a.History.Last()
	view, err := a.View(ctx, head)
	if err = errors.Join(err, a.History.Close()); err != nil {
		return err
	}
	for e := range view.Endpoints() {
		if e.Node == own.Node {
			return fmt.Errorf("%w: join: this machine has endpoints, such as %s, in its log of cluster %q; the new cluster would not know them; "+
				"delete them first, or start with --reset, which disconnects them and moves the old log to another folder", ErrConfig, e.Ref, own.Cluster)
		}
	}
	return nil
}

// asidePrefix is how names of folders with old logs begin.
const asidePrefix = "before-joining-"

// moveAside moves everything in a directory into a folder inside it. It moves the identity first. So after a
// crash there is never an identity without its log. It moves the log last, which shows that the work is not done.
func moveAside(dir, to string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if err := os.Mkdir(to, 0o750); err != nil {
		return err
	}
	names := []string{cluster.IdentityFile}
	for _, e := range entries {
		if e.Name() != cluster.IdentityFile && e.Name() != "log" && e.Name() != member.JoinSeedFile && !strings.HasPrefix(e.Name(), asidePrefix) {
			names = append(names, e.Name())
		}
	}
	for _, name := range append(names, "log") {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
