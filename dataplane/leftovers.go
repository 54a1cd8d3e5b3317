package dataplane

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// Leftover is an object that an agent has left on its machine.
type Leftover struct {
	Kind string // "interface", "pins", "sysctl"
	Name string
	What string // what Remove does
	// Remove removes it; nil: it stays, and What says why.
	Remove func() error
}

// Leftovers finds everything that the agent with config c has left, in the order in which
// it must be removed. It changes nothing. No agent can start before release is called. The
// error is ErrPinsBusy if one is running.
func Leftovers(ctx context.Context, c Config, hostPrefix string) (found []Leftover, release func() error, err error) {
	if c.GatewayMAC == [6]byte{} {
		c.GatewayMAC = DefaultGatewayMAC
	}
	node, err := openNamespace(c.Netns)
	if err != nil {
		return nil, nil, err
	}
	release = node.close
	if onBPFFS(c.PinDir) {
		lock, err := lockPins(c.PinDir)
		if err != nil {
			return nil, nil, errors.Join(err, node.close())
		}
		release = func() error { return errors.Join(lock.Close(), node.close()) }
	}
	record, err := readRecord(c.HostRecord)
	for _, find := range []func() ([]Leftover, error){
		func() ([]Leftover, error) { return leftInterfaces(ctx, node, ownerOf(c)) },
		func() ([]Leftover, error) { return leftEncryption(ctx, node) },
		func() ([]Leftover, error) { return leftRules(node, c, hostPrefix) },
		func() ([]Leftover, error) { return leftRoutes(ctx, node, record) },
		func() ([]Leftover, error) { return leftGroups(ctx, node) },
		func() ([]Leftover, error) { return leftPorts(ctx, node) },
		func() ([]Leftover, error) { return leftSysctls(node, c, hostPrefix, record) },
		func() ([]Leftover, error) { return leftPins(ctx, node, c.PinDir, pinRecord(c)), nil },
	} {
		if err != nil {
			break
		}
		var more []Leftover
		more, err = find()
		found = append(found, more...)
	}
	if err != nil {
		return nil, nil, errors.Join(err, release())
	}
	return found, release, nil
}

func onBPFFS(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && int64(st.Type) == unix.BPF_FS_MAGIC //nolint:unconvert // 32 bits on other architectures
}

func leftInterfaces(ctx context.Context, node *namespace, by owner) (found []Leftover, err error) {
	links, err := dump(ctx, node.handle.LinkList)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	for _, l := range links {
		what := ""
		switch {
		case by.made(l):
			what = "remove: its container loses the network"
		case by.madeSlave(l):
			what = "remove: containers with IPVLAN can no longer reach their host"
		case by.madeOverlay(l):
			what = "remove: containers can no longer reach other nodes"
		}
		if what != "" {
			found = append(found, Leftover{"interface", l.Attrs().Name, what, func() error {
				if err := node.handle.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
					return err
				}
				return nil
			}})
		}
	}
	err = eachSlave(ctx, by, func(n *namespace, l netlink.Link) error {
		alias, path := l.Attrs().Alias, n.path
		if alias == "" {
			return nil // the node's own slave
		}
		found = append(found, Leftover{"interface", alias, "remove: its container loses the network", func() error {
			pod, err := openNamespace(path)
			if errors.Is(err, ErrNoNamespace) {
				return nil
			}
			if err != nil {
				return err
			}
			defer pod.close()
			if err := pod.handle.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
				return err
			}
			return nil
		}})
		return nil
	})
	return found, err
}

func leftRules(node *namespace, c Config, hostPrefix string) (found []Leftover, err error) {
	rules := netfilter.New(node.file)
	config := netfilter.Config{Table: tableOf(c.PinDir), Interfaces: hostPrefix}
	names, err := rules.Find(config)
	for i, name := range names {
		what := "remove varve's rules"
		if strings.HasPrefix(name, "table ") {
			what = "remove"
		}
		remove := func() error { return nil } // the first Remove removes all rules
		if i == 0 {
			remove = func() error { return rules.Remove(config) }
		}
		found = append(found, Leftover{"firewall", name, what, remove})
	}
	return found, err
}

// leftRoutes finds the agent's routing rules and routes, which it recognizes by their form,
// and the gateway addresses, which are in the record.
func leftRoutes(ctx context.Context, node *namespace, record hostRecord) (found []Leftover, err error) {
	lo, err := node.link("lo")
	if err != nil || lo == nil {
		return nil, err
	}
	for i, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		name := [...]string{"IPv4", "IPv6"}[i]
		table := node.rules(family)
		rules, err := table.Find(ctx, append(slices.Concat(proxyRules(family), tunnelRules(family)), nodeSlaveRule)...)
		if err != nil {
			return nil, err
		}
		for _, r := range rules {
			found = append(found, Leftover{"rule", name + " " + r.String(), "remove", func() error { return table.Remove(context.WithoutCancel(ctx), r) }})
		}
		routes, err := dump(ctx, func() ([]netlink.Route, error) {
			return node.handle.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
		})
		if err != nil {
			return nil, fmt.Errorf("routes: %w", err)
		}
		for _, r := range routes {
			ours := r.Table == abi.ProxyTable || r.Type == unix.RTN_UNREACHABLE && r.Priority == math.MaxInt32 && r.Protocol == unix.RTPROT_STATIC
			if r.Protocol == nativeRouteProtocol {
				found = append(found, Leftover{"route", fmt.Sprintf("%s via %s", r.Dst, r.Gw), "remove: containers can no longer reach that node", func() error { return removeNativeRoute(node, &r) }})
			}
			if ours {
				found = append(found, Leftover{"route", fmt.Sprintf("%s table %d", r.Dst, r.Table), "remove", func() error { return node.handle.RouteDel(&r) }})
			}
		}
	}
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return node.handle.AddrList(lo, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
	}
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok && slices.Contains(record.Gateways, ip.Unmap()) {
			found = append(found, Leftover{"address", ip.Unmap().String() + " on lo", "remove", func() error { return node.handle.AddrDel(lo, &a) }})
		}
	}
	return found, nil
}

// forwards are the settings that make the node a router.
var forwards = regexp.MustCompile(`/(ip_forward|forwarding|accept_ra)$`)

// leftSysctls finds the settings that still have the value from the agent. Forwarding stays
// enabled if another firewall has rules for forwarded packets, because it probably needs
// forwarding.
func leftSysctls(node *namespace, c Config, hostPrefix string, record hostRecord) (found []Leftover, err error) {
	by4, by6, err := netfilter.New(node.file).ForeignForwardChains(netfilter.Config{Table: tableOf(c.PinDir), Interfaces: hostPrefix})
	if err != nil {
		return nil, err
	}
	changed, err := inheritedAcceptRA(node, hostPrefix, record)
	if err != nil {
		return nil, err
	}
	// Disable forwarding before the setting for router advertisements is restored.
	changed = append(changed, record.Sysctls...)
	if i := slices.IndexFunc(changed, func(s oldSysctl) bool { return s.File == forwarding6 }); i >= 0 {
		changed = slices.Concat(changed[:i], changed[i+1:], changed[i:i+1])
	}
	err = node.do(func() error {
		for _, s := range slices.Backward(changed) {
			now, err := os.ReadFile(filepath.Join("/proc/sys/net", s.File))
			if err != nil || strings.TrimSpace(string(now)) != s.Set {
				continue // it no longer exists, or somebody else has changed it
			}
			l := Leftover{"sysctl", "net." + strings.ReplaceAll(s.File, "/", "."), fmt.Sprintf("set from %s back to %s", s.Set, s.Was), func() error {
				old := []sysctl{{s.File, s.Was}}
				for file, value := range s.Also {
					old = append(old, sysctl{file, value})
				}
				return node.setIfPresent(old)
			}}
			others := by4
			if strings.HasPrefix(s.File, "ipv6/") {
				others = by6
			}
			if len(others) > 0 && forwards.MatchString(s.File) {
				l.What, l.Remove = fmt.Sprintf("stays %s: %s also has rules for forwarded packets", s.Set, others[0]), nil
			}
			found = append(found, l)
		}
		return nil
	})
	return found, err
}

// leftPins finds the pins. record is the file with their ids, from which the next agent would pin them again.
func leftPins(ctx context.Context, node *namespace, dir, record string) (found []Leftover) {
	if !onBPFFS(dir) {
		return nil
	}
	found = append(found, Leftover{"pins", dir, "remove programs and maps", func() error {
		var proxied error
		// If another version left maps that this one cannot read, the proxy's connections
		// break here.
		if objs, err := bpf.OpenPinned(dir); err == nil {
			proxied = errors.Join(drainProxied(ctx, node, objs, func(k abi.EndpointKey, v abi.EndpointValue) error { return objs.Endpoints.Put(&k, &v) }),
				disownAddresses(objs, func(k abi.IPCacheKey, v abi.IPCacheValue) error { return objs.IPCache.Put(&k, &v) }, 0), objs.Close())
		}
		if err := node.do(func() error { return bpf.RemoveAll(dir) }); err != nil {
			return errors.Join(proxied, err)
		}
		owners, err := filepath.Glob(filepath.Join(dir, ownerPrefix+"*"))
		for _, o := range owners {
			err = errors.Join(err, os.Remove(o))
		}
		for _, path := range []string{filepath.Join(dir, headPin), record} {
			if gone := os.Remove(path); !errors.Is(gone, fs.ErrNotExist) {
				err = errors.Join(err, gone)
			}
		}
		return errors.Join(proxied, err)
	}})
	if hasOtherPins(dir) {
		return found
	}
	if isMount(dir) {
		return append(found, Leftover{"mount", dir, "unmount", func() error { return bpf.UnmountBPFFS(dir) }})
	}
	return append(found, Leftover{"directory", dir, "remove", func() error {
		if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}})
}

// isMount reports whether a file system is mounted on dir.
// hasOtherPins returns whether a folder of a bpffs has pins of other programs, or is the one that all programs share.
func hasOtherPins(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err != nil && !errors.Is(err, fs.ErrNotExist) || filepath.Clean(dir) == "/sys/fs/bpf" ||
		slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !ownPin.MatchString(e.Name()) })
}

// ownPin matches the names that varve makes in its folder for pins, and those that the kernel makes in a new bpffs.
var ownPin = regexp.MustCompile(`^(v\d+|` + ownerPrefix + `.*|` + headPin + `|(maps|progs)\.debug)$`)

func isMount(dir string) bool {
	at, err := os.Stat(dir)
	above, aerr := os.Stat(filepath.Dir(filepath.Clean(dir)))
	if err != nil || aerr != nil {
		return false
	}
	return at.Sys().(*syscall.Stat_t).Dev != above.Sys().(*syscall.Stat_t).Dev
}
