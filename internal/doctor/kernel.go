//go:build linux

package doctor

import (
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// lackedCapabilities returns which of the agent's capabilities this process does not have. CAP_SYS_ADMIN includes
// CAP_BPF and CAP_PERFMON.
func (c Config) lackedCapabilities() (names []string) {
	_, after, _ := strings.Cut("\n"+c.read("/proc/self/status"), "\nCapEff:\t")
	digits, _, _ := strings.Cut(after, "\n")
	has, _ := strconv.ParseUint(digits, 16, 64) // 0 if it cannot be read, so all are reported
	for _, capability := range []struct {
		name string
		bit  int
	}{{"CAP_NET_ADMIN", unix.CAP_NET_ADMIN}, {"CAP_NET_RAW", unix.CAP_NET_RAW}, {"CAP_SYS_ADMIN", unix.CAP_SYS_ADMIN}} {
		if has&(1<<capability.bit) == 0 {
			names = append(names, capability.name)
		}
	}
	return names
}

func (c Config) checkPrivileges() ([]Finding, error) {
	f := Finding{Severity: faultIf(!c.Running), Breaks: "an agent that is started in the same way cannot load BPF programs or make interfaces"}
	if ids := strings.Fields(c.read("/proc/self/uid_map")); len(ids) > 0 && strings.Join(ids, " ") != "0 0 4294967295" {
		f.Problem = "this process is in a user namespace"
		f.Remedy = "run varve as root of the machine, not in a rootless container: sudo varve doctor"
		return []Finding{f}, nil
	}
	if lacked := c.lackedCapabilities(); len(lacked) > 0 {
		f.Problem = "this process lacks " + strings.Join(lacked, ", ")
		f.Remedy = "run varve as root, or in a privileged container: sudo varve doctor"
		return []Finding{f}, nil
	}
	return nil, nil
}

func (c Config) checkKernel() (found []Finding, err error) {
	const noSockOps = "containers cannot send from socket to socket"
	if c.SockOps && strings.Contains(c.read("/sys/kernel/security/lockdown"), "[confidentiality]") {
		found = append(found, Finding{
			Severity: Fault, Problem: "the kernel is locked down for confidentiality", Breaks: noSockOps,
			Remedy: "boot with lockdown=integrity, or set --sockops-enable=false",
		})
	}
	if c.SockOps && !c.exists("/sys/kernel/btf/vmlinux") {
		found = append(found, Finding{
			Severity: Fault, Problem: "the kernel has no BTF (/sys/kernel/btf/vmlinux)", Breaks: noSockOps,
			Remedy: "boot a kernel with CONFIG_DEBUG_INFO_BTF, or set --sockops-enable=false",
		})
	}
	if unprivileged, _ := c.checkPrivileges(); c.LoadPrograms == nil || len(found) > 0 { // it returns no error
		return found, nil
	} else if len(unprivileged) > 0 {
		return nil, fmt.Errorf("loading BPF programs: %w", unix.EPERM)
	}
	if err := c.LoadPrograms(); err != nil {
		found = append(found, Finding{
			Severity: Fault, Problem: err.Error(), Breaks: "the agent does not start, or runs without these programs",
			Remedy: "boot your distribution's kernel of Linux 5.15 or newer",
		})
	}
	return found, nil
}
