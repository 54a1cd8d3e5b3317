package hostnet

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// overwrittenBy lists what the kernel overwrites when forwarding is switched on and off again: the files, and the
// value that gets lost.
var overwrittenBy = map[string][]netspace.Sysctl{
	"ipv4/ip_forward": {netspace.Want("ipv4/conf/*/forwarding", "1"), netspace.Want("ipv4/conf/all/accept_redirects", "0")},
	forwarding6:       {netspace.Want("ipv6/conf/*/forwarding", "1")},
}

// overwritten returns the values that get lost if a setting is changed and restored. It must run in the node's namespace.
func overwritten(file string) map[string]string {
	values := map[string]string{}
	for _, s := range overwrittenBy[file] {
		files, _ := fs.Glob(os.DirFS("/proc/sys/net"), s.File) // only a wrong pattern fails
		for _, f := range files {
			if netspace.ReadSysctl(f) == s.Value {
				values[f] = s.Value
			}
		}
	}
	return values
}

// uplinkForwarding returns the settings that switch forwarding on again at each uplink where another program has
// switched it off. IPv4 decides that at each interface where a packet arrives, and the route lookups of the eBPF programs do
// so for both families. An uplink is an interface with a route. The global settings only set all interfaces at once.
func uplinkForwarding(ctx context.Context, node *netspace.Namespace, s Spec) (settings []netspace.Sysctl, err error) {
	var forward []netspace.Sysctl
	for _, f := range []struct {
		on          bool
		family      int
		dir, global string
	}{{s.Gateway4.IsValid(), netlink.FAMILY_V4, "ipv4", "ipv4/ip_forward"}, {s.Gateway6.IsValid(), netlink.FAMILY_V6, "ipv6", forwarding6}} {
		if !f.on || !node.SysctlIs(f.global, "1") {
			continue
		}
		names, err := uplinksThatDoNotForward(ctx, node, f.family, f.dir, s.HostPrefix)
		if err != nil {
			return nil, fmt.Errorf("node: forwarding of uplinks: %w", err)
		}
		for _, name := range names {
			// An interface that forwards would lose its default route from router advertisements, so this comes first.
			if f.family == netlink.FAMILY_V6 && node.SysctlIs(acceptRA(name), "1") {
				settings = append(settings, netspace.Want(acceptRA(name), "2"))
			}
			forward = append(forward, netspace.Want(f.dir+"/conf/"+name+"/forwarding", "1"))
		}
	}
	return append(settings, forward...), nil
}

// uplinksThatDoNotForward returns their names. It reads the routes only if some interface does not forward.
func uplinksThatDoNotForward(ctx context.Context, n *netspace.Namespace, family int, dir, own string) (names []string, err error) {
	err = n.Do(func() error {
		entries, err := os.ReadDir(filepath.Join("/proc/sys/net", dir, "conf"))
		for _, e := range entries {
			name := e.Name()
			isOwn := own != "" && strings.HasPrefix(name, own)
			isUplink := !isOwn && !slices.Contains([]string{"all", "default", "lo", datapath.OverlayDevice}, name)
			if isUplink && netspace.ReadSysctl(dir+"/conf/"+name+"/forwarding") == "0" {
				names = append(names, name)
			}
		}
		return err
	})
	if err != nil || len(names) == 0 {
		return nil, err
	}
	routes, err := n.Routes(ctx, family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC, Type: unix.RTN_UNICAST},
		netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	routed := map[int]bool{}
	for i := range routes {
		if r := &routes[i]; r.Dst == nil || !r.Dst.IP.IsLinkLocalUnicast() { // each interface has a route to fe80::/64
			routed[r.LinkIndex] = true
			for _, hop := range r.MultiPath {
				routed[hop.LinkIndex] = true
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		l, err := n.Link(name)
		return err != nil || l == nil || !routed[l.Attrs().Index]
	}), err
}
