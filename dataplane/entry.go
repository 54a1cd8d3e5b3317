package dataplane

import (
	"errors"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/datapath"
)

// SetEntry writes the maps for packets from outside that belong to no connection of this node. They stay when the
// agent ends. It must not be called concurrently.
func (d *Dataplane) SetEntry(e datapath.Entry) error {
	nodes := map[uint64]datapath.Members{}
	if e.Nodes.Count > 0 {
		nodes[0] = e.Nodes
	}
	d.pins.Lock()
	defer d.pins.Unlock()
	_, err := syncMap(NewKernelMap[uint64, datapath.Members]("entry_nodes", d.objs.Maps()["entry_nodes"]), nodes)
	_, failed := syncMap(NewKernelMap[abi.Addr, datapath.PingAddress]("ping_addresses", d.objs.Maps()["ping_addresses"]), e.Pings)
	return errors.Join(err, failed)
}
