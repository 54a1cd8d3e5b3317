package iface

import (
	"context"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// Leftovers finds the interfaces that an agent has made.
func Leftovers(ctx context.Context, node *netspace.Namespace, by kernel.Owner) (found []kernel.Leftover, err error) {
	links, err := node.Links(ctx)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	for _, l := range links {
		what := ""
		switch {
		case by.MadePair(l):
			what = "remove: its container loses the network"
		case by.MadeSlave(l):
			what = "remove: containers with IPVLAN can no longer reach their host"
		case by.MadeOverlay(l):
			what = "remove: containers can no longer reach other nodes"
		}
		if what != "" {
			found = append(found, kernel.Leftover{Kind: "interface", Name: l.Attrs().Name, What: what, Remove: func() error {
				return node.RemoveLink(l)
			}})
		}
	}
	err = eachSlave(ctx, by, func(n *netspace.Namespace, l netlink.Link) error {
		alias, path := l.Attrs().Alias, n.Path
		if alias == "" {
			return nil // the node's own slave
		}
		found = append(found,
			kernel.Leftover{Kind: "interface", Name: alias, What: "remove: its container loses the network", Remove: func() error {
				pod, err := netspace.Open(path)
				if errors.Is(err, datapath.ErrNoNamespace) {
					return nil
				}
				if err != nil {
					return err
				}
				defer pod.Close()
				return pod.RemoveLink(l)
			}})
		return nil
	})
	return found, err
}
