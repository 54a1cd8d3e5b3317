package dataplane

import (
	"errors"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
)

// SetEntry writes the maps for packets from outside that belong to no connection of this node. They stay when the
// agent ends. It must not be called concurrently.
func (d *Dataplane) SetEntry(e datapath.Entry) error {
	nodes := map[uint64]datapath.Members{}
	if e.Nodes.Count > 0 {
		nodes[0] = e.Nodes
	}
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	_, err := bpfmap.Sync("entry_nodes", d.objs.Maps()["entry_nodes"], nodes)
	pings := d.objs.Maps()["ping_addresses"]
	if !e.Partial {
		_, failed := bpfmap.Sync("ping_addresses", pings, e.Pings)
		return errors.Join(err, failed)
	}
	err = errors.Join(err, bpfmap.Delete("ping_addresses", pings, e.NoPings))
	for a, row := range e.Pings {
		if failed := pings.Put(a, row); failed != nil {
			return errors.Join(err, bpfmap.PutError("ping_addresses", failed))
		}
	}
	return err
}
