//go:build linux

package doctor

import (
	"compress/gzip"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// module is a part of the kernel that may be built in, loadable or missing.
type module struct{ name, option string }

var nfTables = module{"nf_tables", "NF_TABLES"}

// kernelFiles is what the machine says about its kernel's modules. A text is empty if its file is missing, as it is
// in a container.
type kernelFiles struct {
	Config
	release  string // the name of the modules' folder
	options  string // the configuration with which the kernel was built
	builtin  string // modules.builtin
	loadable string // modules.dep
}

func (c Config) kernelFiles() kernelFiles {
	k := kernelFiles{Config: c, release: strings.TrimSpace(c.read("/proc/sys/kernel/osrelease"))}
	k.options = c.read("/boot/config-" + k.release)
	if packed, err := gzip.NewReader(strings.NewReader(c.read("/proc/config.gz"))); err == nil {
		if text, err := io.ReadAll(packed); err == nil {
			k.options = string(text)
		}
	}
	k.builtin, k.loadable = c.read("/lib/modules/"+k.release+"/modules.builtin"), c.read("/lib/modules/"+k.release+"/modules.dep")
	return k
}

func (k kernelFiles) has(option, value string) bool {
	return strings.Contains(k.options, "CONFIG_"+option+"="+value+"\n")
}

// isLoaded reports whether the module is known to be in the kernel now.
func (k kernelFiles) isLoaded(m module) bool {
	return k.exists("/sys/module/"+m.name) || k.has(m.option, "y") || strings.Contains(k.builtin, "/"+m.name+".ko")
}

// obstacle says why the kernel cannot get a module, and what to do. It returns "" if it can, or if that is not known.
func (k kernelFiles) obstacle(m module) (problem, remedy string) {
	switch {
	case k.isLoaded(m):
		return "", ""
	case k.options != "" && !k.has(m.option, "m"):
		return "the kernel is built without " + m.name, "boot a kernel with CONFIG_" + m.option
	case k.loadable != "" && !strings.Contains(k.loadable, "/"+m.name+".ko"):
		return fmt.Sprintf("the module %s is not installed",
			m.name), "install the kernel's extra modules, as with: apt install linux-modules-extra-" + k.release
	case k.has(m.option, "m") && k.loadable == "" && len(k.configFiles("*/modules.dep", "/lib/modules")) > 0:
		return fmt.Sprintf("the module %s is not loaded, and an update has removed the modules of the running kernel", m.name), "reboot"
	case (k.options != "" || k.loadable != "") && k.read("/proc/sys/kernel/modules_disabled") == "1\n":
		return fmt.Sprintf("the module %s is not loaded, and kernel.modules_disabled is set", m.name),
			fmt.Sprintf("echo %s >> /etc/modules-load.d/varve.conf && reboot", m.name)
	}
	blocked := regexp.MustCompile(`(?m)^\s*install\s+` + strings.ReplaceAll(m.name, "_", "[-_]") + `\s+\S*/(true|false)\s*$`)
	for _, path := range k.configFiles("*.conf", "/etc/modprobe.d", "/run/modprobe.d", "/lib/modprobe.d") {
		if blocked.MatchString(k.read(path)) {
			return fmt.Sprintf("%s forbids the module %s", path, m.name), "remove that line, then: modprobe " + m.name
		}
	}
	return "", ""
}

func (c Config) checkModules() (found []Finding, err error) {
	k := c.kernelFiles()
	const noContainers = "no container can be connected"
	for _, need := range []struct {
		needed   bool
		severity Severity
		breaks   string
		modules  []module
	}{
		{!c.IPVLAN, Fault, noContainers, []module{{"veth", "VETH"}}},
		{c.IPVLAN, Fault, noContainers, []module{{"ipvlan", "IPVLAN"}}},
		// With TCX, programs need no qdisc.
		{k.options != "" && !k.has("NET_XGRESS", "y"), Fault, noContainers,
			[]module{{"sch_ingress", "NET_SCH_INGRESS"}, {"cls_bpf", "NET_CLS_BPF"}}},
		{true, faultIf(c.Peers), "there is no tunnel to other nodes", []module{{"vxlan", "VXLAN"}}},
		{c.Nftables, Fault, "containers cannot reach machines outside the cluster",
			[]module{nfTables, {"nft_ct", "NFT_CT"}, {"nft_masq", "NFT_MASQ"}}},
		{c.IPsec, Fault, "packets to other nodes cannot be encrypted",
			[]module{{"xfrm_user", "XFRM_USER"}, {"esp4", "INET_ESP"}, {"gcm", "CRYPTO_GCM"}}},
	} {
		for _, m := range need.modules {
			if !need.needed {
				break
			}
			if problem, remedy := k.obstacle(m); problem != "" {
				found = append(found, Finding{Severity: need.severity, Problem: problem, Breaks: need.breaks, Remedy: remedy})
				break
			}
		}
	}
	return found, nil
}
