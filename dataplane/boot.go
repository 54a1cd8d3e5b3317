package dataplane

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
)

// Pinned reports what earlier agents have left in the kernel: the tables of a complete start, and a policy for the node
// itself. Pins that cannot be read count as none; [Load] reports them.
func Pinned(pinDir string) (tables, hostPolicy bool) {
	head, _ := readHead(pinDir)                                                                               // Load reports it
	host, _ := lookupPinned(pins.MapPath(pinDir, "endpoints"), &abi.EndpointKey{Ifindex: datapath.HostIndex}) // Load reports it
	return head != nil && binary.LittleEndian.Uint64(head) != 0, host != nil
}

// LoadForHost is [Load] and TakeOver for a caller that enforces only the policy of the node itself. It writes no file, and
// changes no setting of the host. It returns nil if containers use the maps, since the caller would remove their rows.
func LoadForHost(ctx context.Context, c Config, hostPrefix string) (*Dataplane, error) {
	d, err := Load(c)
	if err != nil {
		return nil, err
	}
	d.node.HostRecord = ""
	// for the rules that keep new interfaces closed
	d.firewall = newNodeFirewall(d.node, NodeSpec{HostPrefix: hostPrefix, LeaveHostFirewall: true})
	d.firewall.KeepTransit(hostnet.RecordedTransit(d.node.Namespace, c.HostRecord))
	used, err := d.hasContainers(ctx)
	if err == nil && !used {
		err = d.TakeOver()
	}
	if err != nil || used {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// hasContainers reports whether programs judge the packets of a container.
func (d *Dataplane) hasContainers(ctx context.Context) (has bool, err error) {
	if d.config.Master != "" { // the programs of slaves have no pins
		slaves, err := d.ListInterfaces(ctx)
		return len(slaves) > 0, err
	}
	attached, err := d.node.Attached()
	return len(attached) > 0, err
}
