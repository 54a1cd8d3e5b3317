// Package testcluster is [lan] for tests. It adds other ways to connect the machines, and faults: lost packets,
// full disks, wrong clocks, expired certificates. [Kit] is what a test starts with.
package testcluster

import (
	"errors"
	"sync/atomic"

	"github.com/varve-net/varve/internal/demo"
)

// BusyMachine are Settings for tests that run beside others. Nodes get their votes sooner, and a leader stays the
// leader although it has to wait for a processor.
const BusyMachine = "node-report-interval: 500ms\nleader-timeout: 1500ms\n"

// Cluster has a switch and the machines connected to it.
type Cluster struct {
	*demo.LANCluster

	machines []*Machine
	wires    bool // see [Kit]
}

// Machine is a machine on which an agent can run, and which can have faults.
type Machine struct {
	*demo.LANMachine

	cluster *Cluster
	number  int  // the first machine has 1
	routed  bool // see Route
	ownDisk bool // see OwnDisk

	disturbed atomic.Bool // see wasDisturbed
}

// New makes a switch without machines. dir is for the files of all machines.
func New(binary, dir, id string) (*Cluster, error) {
	c, err := demo.NewLAN(binary, dir, id)
	if err != nil {
		return nil, err
	}
	return &Cluster{LANCluster: c}, nil
}

// Add makes a machine and connects it to the switch.
func (c *Cluster) Add(name string) (*Machine, error) {
	plain, err := c.LANCluster.Add(name)
	if err != nil {
		return nil, err
	}
	m := &Machine{LANMachine: plain, cluster: c, number: len(c.machines) + 1}
	c.machines = append(c.machines, m)
	return m, m.wire()
}

// Close ends all agents, and removes all namespaces and disks.
func (c *Cluster) Close() error {
	for _, m := range c.machines {
		m.thaw()
	}
	err := c.LANCluster.Close()
	for _, m := range c.machines {
		err = errors.Join(err, m.removeDisk())
	}
	return err
}
