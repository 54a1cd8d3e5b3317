//go:build linux

package doctor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

const managedBreaks = "varve's devices can lose their addresses and routes, or be set down"

func (c Config) checkManagers() ([]Finding, error) {
	return slices.Concat(c.checkNetworkManager(), c.checkNetworkd()), nil
}

// checkNetworkManager looks for what keeps NetworkManager from the containers' veth devices: the rule for udev that
// it comes with, or its configuration. It does not change a VXLAN device that another program has made.
func (c Config) checkNetworkManager() []Finding {
	if !c.exists("/run/NetworkManager/devices") || !c.exists("/etc/NetworkManager") || c.IPVLAN {
		return nil
	}
	for _, path := range c.configFiles("*.rules", "/etc/udev/rules.d", "/run/udev/rules.d", "/usr/lib/udev/rules.d", "/lib/udev/rules.d") {
		if text := c.read(path); strings.Contains(text, "NM_UNMANAGED") && strings.Contains(text, `"veth"`) {
			return nil
		}
	}
	confs := c.configFiles("*.conf", "/etc/NetworkManager/conf.d", "/run/NetworkManager/conf.d", "/usr/lib/NetworkManager/conf.d")
	for _, path := range append(confs, "/etc/NetworkManager/NetworkManager.conf") {
		if text := c.read(path); strings.Contains(text, containerPrefix+"*") || strings.Contains(text, "unmanaged-devices=*") {
			return nil
		}
	}
	return []Finding{{
		Severity: Warning, Problem: "NetworkManager manages veth devices", Breaks: managedBreaks,
		Remedy: `printf '[device-varve]\nmatch-device=interface-name:vv*;interface-name:varve*\nmanaged=0\n' ` +
			`> /etc/NetworkManager/conf.d/varve.conf && systemctl reload NetworkManager`,
	}}
}

// checkNetworkd finds the file that systemd-networkd applies to each kind of varve's devices: the first that matches.
func (c Config) checkNetworkd() []Finding {
	if !c.exists("/run/systemd/netif/state") {
		return nil
	}
	dirs := []string{"/etc/systemd/network", "/run/systemd/network", "/usr/lib/systemd/network", "/lib/systemd/network"}
	for _, device := range []map[string]string{
		{"Name": containerDevice, "Type": "ether", "Kind": "veth", "Driver": "veth"},
		{"Name": tunnelDevice, "Type": "vxlan", "Kind": "vxlan", "Driver": "vxlan"},
	} {
		for _, path := range c.configFiles("*.network", dirs...) {
			text := c.read(path)
			for _, dropIn := range c.configFiles(filepath.Base(path)+".d/*.conf", dirs...) {
				text += "\n" + c.read(dropIn)
			}
			matches, unmanaged := matchNetwork(text, device)
			if matches && !unmanaged {
				return []Finding{{
					Severity: Warning, Problem: fmt.Sprintf("systemd-networkd applies %s to varve's devices", path), Breaks: managedBreaks,
					Remedy: `printf '[Match]\nName=vv* varve*\n[Link]\nUnmanaged=yes\n' > /etc/systemd/network/00-varve.network && networkctl reload`,
				}}
			}
			if matches {
				break
			}
		}
	}
	return nil
}

// matchNetwork reads a file of systemd.network(5). A condition about which device says nothing counts as false.
func matchNetwork(text string, device map[string]string) (matches, unmanaged bool) {
	section, conditions := "", map[string][]string{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		key, value, assigns := strings.Cut(line, "=")
		switch key, value = strings.TrimSpace(key), strings.TrimSpace(value); {
		case strings.HasPrefix(line, "["):
			section = line
		case !assigns || line[0] == '#' || line[0] == ';':
		case section == "[Match]" && value == "":
			delete(conditions, key)
		case section == "[Match]":
			patterns, inverted := strings.CutPrefix(value, "!")
			for _, p := range strings.Fields(patterns) {
				if inverted {
					p = "!" + p
				}
				conditions[key] = append(conditions[key], p)
			}
		case section == "[Link]" && key == "Unmanaged":
			unmanaged = slices.Contains([]string{"yes", "true", "on", "1"}, value)
		}
	}
	for key, patterns := range conditions {
		if device[key] == "" || !matchPatterns(patterns, device[key]) {
			return false, unmanaged
		}
	}
	return len(conditions) > 0, unmanaged
}

// matchPatterns reports whether value matches none of the patterns with "!", and one of the others if there are any.
func matchPatterns(patterns []string, value string) bool {
	wanted, found := false, false
	for _, p := range patterns {
		p, inverted := strings.CutPrefix(p, "!")
		is, _ := filepath.Match(p, value) // an invalid pattern matches nothing
		if inverted && is {
			return false
		}
		wanted, found = wanted || !inverted, found || is
	}
	return found || !wanted
}
