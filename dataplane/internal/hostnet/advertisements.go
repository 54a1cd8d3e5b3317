package hostnet

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// On an interface that forwards, Linux accepts router advertisements only if accept_ra is 2. So while the host forwards
// IPv6 only because of varve, each 1 becomes 2. That includes the default, which new interfaces copy.
const (
	forwarding6     = "ipv6/conf/all/forwarding"
	defaultAcceptRA = "ipv6/conf/default/accept_ra"
)

// beforeForwarding describes a host at the moment when varve switched on IPv6 forwarding.
type beforeForwarding struct {
	// Boot identifies the boot and the network namespace. After a reboot, the host may forward by itself.
	Boot string `json:"boot"`
	// Routers are the interfaces that forwarded already, and Hosts the others. Accepting are those whose accept_ra was 2.
	Routers   []string `json:"routers"`
	Hosts     []string `json:"hosts"`
	Accepting []string `json:"accepting"`
}

// forwarded reports whether an interface would forward without varve.
func (b *beforeForwarding) forwarded(name string) bool {
	return slices.Contains(b.Routers, name) || (slices.Contains(b.Routers, "default") && !slices.Contains(b.Hosts, name))
}

// keepAdvertisements lets each interface accept router advertisements that would do so without varve. Call it before
// forwarding is switched on, which deletes the default routes of all others. Adopted containers need no exception,
// because the programs drop their advertisements.
func (host *Host) keepAdvertisements(s Spec) error {
	before := host.beforeForwarding.Load()
	if before == nil || !s.Gateway6.IsValid() {
		return nil
	}
	names, err := ipv6Interfaces(host.node.Namespace, "accept_ra", "1", s.HostPrefix)
	if err != nil {
		return err
	}
	var settings []netspace.Sysctl
	for _, name := range names {
		if !before.forwarded(name) {
			settings = append(settings, netspace.Want(acceptRA(name), "2"))
		}
	}
	if len(settings) == 0 {
		return nil
	}
	if err := host.recordHostChanges(s, settings); err != nil {
		return err
	}
	return host.node.SetIfPresent(settings)
}

func acceptRA(name string) string { return "ipv6/conf/" + name + "/accept_ra" }

// claimForwarding sets host.beforeForwarding if varve is about to switch on IPv6 forwarding, or has done so in this boot.
func (host *Host) claimForwarding(s Spec) error {
	if !s.Gateway6.IsValid() || host.beforeForwarding.Load() != nil {
		return nil
	}
	r, err := host.loadRecord()
	if err != nil {
		return err
	}
	boot, err := bootOf(host.node.Namespace)
	if err != nil {
		return err
	}
	if r.Before.Boot != boot {
		off := host.node.SysctlIs(forwarding6, "0")
		if !off && !forwardsByOlderAgent(host.node.Namespace, r) {
			return nil
		}
		r.Before = beforeForwarding{Boot: boot}
		list := func(setting, value string) []string {
			names, failed := ipv6Interfaces(host.node.Namespace, setting, value, s.HostPrefix)
			err = errors.Join(err, failed)
			return names
		}
		r.Before.Accepting = list("accept_ra", "2")
		if off {
			r.Before.Routers, r.Before.Hosts = list("forwarding", "1"), list("forwarding", "0")
		}
		if err == nil && host.node.HostRecord != "" {
			err = host.writeRecord(r)
		}
		if err != nil {
			return fmt.Errorf("record of the changes on this host: %s: %w", host.node.HostRecord, err)
		}
	}
	host.beforeForwarding.Store(&r.Before)
	return nil
}

// forwardsByOlderAgent reports whether an agent that recorded no boot has switched on IPv6 forwarding. After a reboot,
// the settings that it changed have their old values again.
func forwardsByOlderAgent(node *netspace.Namespace, r Record) bool {
	return r.Before.Boot == "" && r.has(forwarding6) && !slices.ContainsFunc(r.Sysctls, func(o oldSysctl) bool {
		return path.Base(o.File) == "accept_ra" && node.SysctlIs(o.File, o.Was)
	})
}

// inheritedAcceptRA returns the settings of the interfaces that have copied varve's default.
func inheritedAcceptRA(node *netspace.Namespace, hostPrefix string, r Record) (inherited []oldSysctl, err error) {
	if !r.has(defaultAcceptRA) || !node.SysctlIs(defaultAcceptRA, "2") {
		return nil, nil
	}
	names, err := ipv6Interfaces(node, "accept_ra", "2", hostPrefix)
	for _, name := range names {
		if !r.has(acceptRA(name)) && !slices.Contains(r.Before.Accepting, name) {
			inherited = append(inherited, oldSysctl{File: acceptRA(name), Was: "1", Set: "2"})
		}
	}
	return inherited, err
}

// ipv6Interfaces returns the host's own interfaces whose setting has a value, and "default" if that has it.
func ipv6Interfaces(n *netspace.Namespace, setting, value, hostPrefix string) (names []string, err error) {
	err = n.Do(func() error {
		entries, err := os.ReadDir("/proc/sys/net/ipv6/conf")
		if errors.Is(err, fs.ErrNotExist) { // the kernel has no IPv6
			return nil
		}
		for _, e := range entries {
			name := e.Name()
			leadsOutside := name != "all" && name != "lo" && !kernel.MadeByVarve(name, hostPrefix)
			if leadsOutside && netspace.ReadSysctl(path.Join("ipv6/conf", name, setting)) == value {
				names = append(names, name)
			}
		}
		return err
	})
	return names, err
}

// bootOf returns a text that identifies the namespace among those of all boots.
func bootOf(n *netspace.Namespace) (id string, err error) {
	err = n.Do(func() error {
		boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
		if err != nil {
			return err
		}
		cookie, err := bpf.NetnsCookie()
		id = fmt.Sprintf("%s/%d", strings.TrimSpace(string(boot)), cookie)
		return err
	})
	return id, err
}
