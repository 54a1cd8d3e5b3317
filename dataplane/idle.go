package dataplane

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/sockdiag"
)

// CheckCgroup returns an error if the network namespaces at paths have TCP sockets, and programs that are attached to
// root see none of them. root is as in ServiceSpec.CgroupRoot. It ignores namespaces that it cannot read.
func (*Dataplane) CheckCgroup(root string, paths []string) error {
	root, err := kernel.CgroupRoot(root)
	if err != nil || kernel.IsTop(root) {
		return err
	}
	inside, outside := kernel.IDs(root), false
	for _, path := range paths {
		for _, id := range socketCgroups(path) {
			if inside[id] {
				return nil
			}
			outside = true
		}
	}
	if outside {
		return fmt.Errorf("the containers' processes are not in the cgroup %s; "+
			"mount the node's whole cgroup2 for the agent, and name it with --cgroup-root (chart: cgroup.hostRoot)", root)
	}
	return nil
}

// socketCgroups returns the cgroup of each listening or established TCP socket in a network namespace.
func socketCgroups(path string) (ids []uint64) {
	_ = netspace.Visit(path, func() error { // the container may have ended
		sockets, err := sockdiag.List(unix.IPPROTO_TCP, sockdiag.Listening|sockdiag.Established)
		for _, s := range sockets {
			if id, ok := s.Cgroup(); ok {
				ids = append(ids, id)
			}
		}
		return err
	})
	return ids
}

// HasCongestionControl reports whether the network namespace at path has the algorithm that new containers get. A
// namespace that has ended counts as having it.
func (d *Dataplane) HasCongestionControl(path string) bool {
	ns, err := netspace.Open(path)
	if err != nil {
		return true
	}
	defer func() { _ = ns.Close() }()
	want := d.config.host().ContainerCongestionControl()
	return ns.SysctlIs(want.File, want.Value)
}
