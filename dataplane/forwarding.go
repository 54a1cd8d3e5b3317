package dataplane

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// overwrittenBy lists what the kernel overwrites when forwarding is switched on and off again: the files, and the
// value that gets lost.
var overwrittenBy = map[string][]sysctl{
	"ipv4/ip_forward": {{"ipv4/conf/*/forwarding", "1"}, {"ipv4/conf/all/accept_redirects", "0"}},
	forwarding6:       {{"ipv6/conf/*/forwarding", "1"}},
}

// overwritten returns the values that get lost if a setting is changed and restored. It must run in the node's namespace.
func overwritten(file string) map[string]string {
	values := map[string]string{}
	for _, s := range overwrittenBy[file] {
		files, _ := fs.Glob(os.DirFS("/proc/sys/net"), s.file) // only a wrong pattern fails
		for _, f := range files {
			if readSysctl(f) == s.value {
				values[f] = s.value
			}
		}
	}
	return values
}

// readSysctl returns a setting of the calling thread's namespace; empty: it does not exist.
func readSysctl(file string) string {
	value, _ := os.ReadFile(filepath.Join("/proc/sys/net", file))
	return strings.TrimSpace(string(value))
}

// sysctlIs reports whether a setting has a value.
func (n *namespace) sysctlIs(file, value string) (is bool) {
	return n.do(func() error { is = readSysctl(file) == value; return nil }) == nil && is
}

// setIfPresent is like setSysctls, but skips interfaces that are gone.
func (n *namespace) setIfPresent(settings []sysctl) error {
	for _, s := range settings {
		if err := n.setSysctls([]sysctl{s}); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// uplinkForwarding returns the setting that lets answers from outside reach containers, if another program has switched
// it off. IPv4 decides that at each interface where a packet arrives, and ip_forward only sets them all at once.
func uplinkForwarding(node *namespace) []sysctl {
	outside := net.IPv4(203, 0, 113, 1) // any address that takes the default route; nothing is sent
	routes, err := node.handle.RouteGet(outside)
	if err != nil || len(routes) == 0 {
		return nil // there is no way outside
	}
	l, err := node.handle.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return nil // it has just disappeared
	}
	own := sysctl{"ipv4/conf/" + l.Attrs().Name + "/forwarding", "1"}
	if off, err := node.sysctlDrift([]sysctl{{"ipv4/ip_forward", "1"}, own}); err != nil || len(off) != 1 || off[0].Object == "net.ipv4.ip_forward" {
		return nil
	}
	return []sysctl{own}
}
