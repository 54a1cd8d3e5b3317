package dataplane

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/sockmap"
)

// AcceleratedContainer is a container whose processes send TCP data to others on the node directly
// from socket to socket.
type AcceleratedContainer = sockmap.Container

// Accelerate sets the containers that send from socket to socket. All others stop doing so.
// Open connections do not change. root is the cgroup2 of their processes, as in
// ServiceSpec.CgroupRoot. The programs stay attached when the agent ends.
func (d *Dataplane) Accelerate(containers []AcceleratedContainer, root string) error {
	return d.sockmap.Set(containers, root)
}

// ClassifyExecutables checks the executable files of processes that have begun to use accelerated
// sockets since the last call, if the programs could not check their memory. Until then, such a
// process receives nothing directly from another socket.
func (d *Dataplane) ClassifyExecutables() error {
	return d.sockmap.ClassifyExecutables()
}

// WakeReceivers gives another event to receivers that may have overlooked data: a read ends where the data from socket
// to socket ends. The caller must repeat it at short intervals.
func (d *Dataplane) WakeReceivers() error {
	return d.sockmap.WakeReceivers()
}

// Acceleration says which receivers get no data from socket to socket. The first call may probe the kernel.
func (d *Dataplane) Acceleration() (datapath.Acceleration, error) {
	return d.sockmap.Acceleration()
}

// PathsTaken returns how many messages and bytes accelerated containers have sent, by the
// path that they took.
func (d *Dataplane) PathsTaken() (paths [abi.PathMax]abi.CounterValue, err error) {
	return d.sockmap.PathsTaken()
}
