// Package sockmap lets containers of one node send TCP data from socket to socket, without packets (ADR 31).
package sockmap

import (
	"errors"
	"fmt"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/sockprobe"
)

// Container is a container whose processes send TCP data to others on the node directly
// from socket to socket.
type Container struct {
	Netns   string // path
	Ifindex int    // interface number of the host side
	// Always accelerates all of its sockets. Otherwise only those are accelerated that lose
	// no function.
	Always bool
}

// Accelerator has what this run of the agent has loaded and attached for accelerated
// containers. The lock of the pins guards it.
type Accelerator struct {
	node *kernel.Node
	state
}

// state is what Close forgets.
type state struct {
	programs *bpf.SockOps
	cgroup   string         // to which programs are attached
	cookies  map[int]uint64 // cookies of the containers' network namespaces, by interface number
	paths    map[int]string // paths of these namespaces
	settled  bool           // the kernel has the result of the first call of Set
}

// New returns the accelerator of a node. It loads nothing yet.
func New(node *kernel.Node) *Accelerator { return &Accelerator{node: node} }

// Close releases the programs. They stay attached.
func (x *Accelerator) Close() {
	if x.programs != nil {
		x.programs.Close()
	}
	x.state = state{}
}

// probeSockets finds out once which exclusions this kernel needs.
var probeSockets = sync.OnceValue(func() (r sockprobe.Result) {
	err := netspace.Visit("", func() error {
		// The kernel removes this namespace when the thread leaves it.
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if err := netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}); err != nil {
			return err
		}
		r = sockprobe.Run()
		return nil
	})
	if err != nil {
		err = fmt.Errorf("network namespace for a trial: %w", err)
		return sockprobe.Result{Splice: err, Blocking: err, FIONREAD: err}
	}
	return r
})

// acceleratedFlags returns the flags of abi.Accelerated for the exclusions that a kernel does not need.
func acceleratedFlags(r sockprobe.Result) (flags uint32) {
	if r.Splice == nil {
		flags |= abi.AcceleratedSplice
	}
	if r.Blocking == nil {
		flags |= abi.AcceleratedBlocking
	}
	if r.FIONREAD == nil {
		flags |= abi.AcceleratedFIONREAD
	}
	return flags
}

// Set accelerates exactly these containers. root is the cgroup2 of their processes.
func (x *Accelerator) Set(containers []Container, root string) error {
	x.node.Pins.Lock()
	defer x.node.Pins.Unlock()
	if len(containers) == 0 {
		if x.settled && x.programs == nil {
			return nil
		}
		x.Close()
		err := x.node.Objs.DetachSockOps()
		x.settled = err == nil
		return err
	}
	if x.programs == nil {
		root, err := kernel.CgroupRoot(root)
		if err != nil {
			return err
		}
		programs, err := x.node.Objs.LoadSockOps()
		if err != nil {
			return err
		}
		if err := programs.Attach(root); err != nil {
			programs.Close()
			return err
		}
		x.programs, x.cgroup, x.cookies = programs, root, map[int]uint64{}
		if err := x.node.NotePins(); err != nil {
			return err
		}
	}
	want, err := x.rows(containers)
	_, failed := bpfmap.SyncPartly("accelerated", x.programs.Containers(), want)
	return errors.Join(err, failed)
}

// Repair attaches the programs again if somebody has detached them. The caller must hold the lock of the pins,
// and must have called NotePins.
func (x *Accelerator) Repair() []datapath.Drift {
	if x.programs == nil || x.node.Held.Attached("sockets/sockops") {
		return nil
	}
	return []datapath.Drift{
		{Kind: datapath.DriftLink, Object: "cgroup " + x.cgroup, What: "had lost the program for acceleration", Err: x.programs.Attach(x.cgroup)},
	}
}

// rows returns the rows for all containers whose network namespace exists.
func (x *Accelerator) rows(containers []Container) (map[uint64]abi.Accelerated, error) {
	var errs []error
	rows, cookies := map[uint64]abi.Accelerated{}, map[int]uint64{}
	x.paths = make(map[int]string, len(containers))
	for _, c := range containers {
		x.paths[c.Ifindex] = c.Netns
		cookie := x.cookies[c.Ifindex]
		if cookie == 0 {
			var err error
			cookie, err = NetnsCookie(c.Netns)
			if errors.Is(err, datapath.ErrNoNamespace) {
				continue // the container has ended
			} else if err != nil {
				errs = append(errs, err)
				continue
			}
		}
		cookies[c.Ifindex] = cookie
		row := abi.Accelerated{Ifindex: uint32(c.Ifindex), Flags: acceleratedFlags(probeSockets())}
		if c.Always {
			row.Flags |= abi.AcceleratedAlways
		}
		rows[cookie], rows[abi.AcceleratedIfindex|uint64(c.Ifindex)] = row, row
	}
	x.cookies = cookies
	return rows, errors.Join(errs...)
}

// NetnsCookie returns the number by which the programs know the network namespace at a path.
func NetnsCookie(path string) (cookie uint64, err error) {
	err = netspace.Visit(path, func() (err error) {
		cookie, err = bpf.NetnsCookie()
		return err
	})
	return cookie, err
}

// ClassifyExecutables checks the files of the processes whose memory the programs could not read.
func (x *Accelerator) ClassifyExecutables() error {
	x.node.Pins.Lock()
	defer x.node.Pins.Unlock()
	if x.programs == nil {
		return nil
	}
	m := x.programs.Programs()
	var key abi.ProgramKey
	var value abi.ProgramValue
	var errs []error
	for rows := m.Iterate(); ; {
		if !rows.Next(&key, &value) {
			return errors.Join(append(errs, rows.Err())...)
		}
		if value.Kind != abi.ProgramNew {
			continue
		}
		kind := classify(int(value.PID), int64(key.Size))
		if m.Lookup(key, &value) != nil || value.Kind != abi.ProgramNew {
			continue // the programs have read another process meanwhile
		}
		value.Kind = kind
		if err := m.Put(key, value); err != nil {
			errs = append(errs, fmt.Errorf("map programs: %w", err))
		}
	}
}

// WakeReceivers gives another event to receivers that may have overlooked data.
func (x *Accelerator) WakeReceivers() error {
	x.node.Pins.Lock()
	defer x.node.Pins.Unlock()
	if x.programs == nil {
		return nil
	}
	return x.programs.Wake(func(ifindex int, fn func() error) error {
		path, ok := x.paths[ifindex]
		if !ok {
			return nil
		}
		err := netspace.Visit(path, fn)
		if errors.Is(err, datapath.ErrNoNamespace) {
			return nil // the container has ended
		}
		return err
	})
}

// Acceleration says which receivers get no data from socket to socket.
func (x *Accelerator) Acceleration() (datapath.Acceleration, error) {
	probed := probeSockets()
	a := datapath.Acceleration{Splice: probed.Splice, Blocking: probed.Blocking, FIONREAD: probed.FIONREAD}
	x.node.Pins.Lock()
	defer x.node.Pins.Unlock()
	p := x.programs
	if p == nil {
		return a, nil
	}
	var key abi.ProgramKey
	var value abi.ProgramValue
	rows := p.Programs().Iterate()
	for rows.Next(&key, &value) {
		if value.Kind == abi.ProgramNew || value.Kind == abi.ProgramUnknown {
			a.UnreadPrograms++
		} else if value.Kind == abi.ProgramCounts {
			a.CountingPrograms++
		}
	}
	return a, errors.Join(p.LeftOut().Lookup(abi.PathSplices, &a.SpliceSockets), p.LeftOut().Lookup(abi.PathBlocks, &a.BlockingSockets))
}

// PathsTaken returns the counters of messages and bytes, by path.
func (x *Accelerator) PathsTaken() (paths [abi.PathMax]abi.CounterValue, err error) {
	x.node.Pins.Lock()
	defer x.node.Pins.Unlock()
	if x.programs == nil {
		return paths, nil
	}
	return x.programs.Paths()
}
