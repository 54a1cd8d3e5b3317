package iface

import "github.com/varve-net/varve/bpf/datapath"

// This file has what is the same for veth pairs and adopted interfaces: both have their programs on a host side.

// hasPrograms reports whether a host side certainly has its programs. It must run within withPins.
func (set *Set) hasPrograms(ifindex int) bool {
	intact, err := set.node.Guard.IsIntact(ifindex)
	return err == nil && intact
}

// repairPrograms repairs the programs of a host side, and returns what was wrong.
func (set *Set) repairPrograms(b datapath.Bound) (out []datapath.Drift, err error) {
	err = set.node.WithPins(func() error {
		found, err := set.node.Guard.RepairInterface(b.Ifindex)
		for _, f := range found {
			out = append(out, datapath.Drift{Kind: datapath.DriftLink, Object: "interface " + b.HostName + " " + f.Object, What: f.What, Err: f.Err})
		}
		return err
	})
	return out, err
}
