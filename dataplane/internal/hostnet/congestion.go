package hostnet

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// congestionControl is the algorithm for new TCP sockets of a network namespace, of both families. BBR needs no qdisc:
// without fq, TCP paces by itself (net/ipv4/tcp_bbr.c).
const congestionControl = "ipv4/tcp_congestion_control"

var bbr = netspace.Want(congestionControl, "bbr")

// ContainerCongestionControl returns the setting for containers while BBR is on.
func (c Config) ContainerCongestionControl() netspace.Sysctl {
	if c.BBRHostOnly {
		return netspace.Want(congestionControl, "cubic")
	}
	return bbr
}

// setCongestionControl gives the node BBR, and checks that containers can get their algorithm. If BBR is off, it undoes
// what an earlier agent has set.
func (host *Host) setCongestionControl() error {
	if !host.config.BBR {
		return host.resetCongestionControl()
	}
	if err := host.recordHostChanges(Spec{}, []netspace.Sysctl{bbr}); err != nil {
		return err
	}
	return host.node.Do(func() error {
		if err := bbr.Set(); err != nil {
			return explainCongestionControl("enable-bbr", bbr.Value, err)
		}
		if !host.config.BBRHostOnly {
			return nil
		}
		// The kernel removes this namespace when the thread leaves it.
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enable-bbr-hostns-only: network namespace for a trial: %w", err)
		}
		s := host.config.ContainerCongestionControl()
		return explainCongestionControl("enable-bbr-hostns-only", s.Value, s.Set())
	})
}

// explainCongestionControl adds the remedy to an error of tcp_set_default_congestion_control, which loads missing modules.
func explainCongestionControl(flag, algorithm string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOENT):
		return fmt.Errorf("%s: this kernel lacks the congestion control %s; install the module tcp_%[2]s, or leave the setting out",
			flag, algorithm)
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("%s: %w; add %s to the machine's netspace.Sysctl net.ipv4.tcp_allowed_congestion_control, or leave the setting out",
			flag, err, algorithm)
	}
	return fmt.Errorf("%s: sysctl net.ipv4.tcp_congestion_control=%s: %w", flag, algorithm, err)
}

// resetCongestionControl gives the node its earlier algorithm back, unless somebody has chosen another since.
func (host *Host) resetCongestionControl() error {
	r, err := host.loadRecord()
	i := slices.IndexFunc(r.Sysctls, func(o oldSysctl) bool { return o.File == congestionControl })
	if err != nil || i < 0 {
		return err
	}
	if old := r.Sysctls[i]; host.node.SysctlIs(old.File, old.Set) {
		if err := host.node.SetIfPresent([]netspace.Sysctl{netspace.Want(old.File, old.Was)}); err != nil {
			return err
		}
	}
	r.Sysctls = slices.Delete(r.Sysctls, i, i+1)
	return host.writeRecord(r)
}

// congestionDrift gives the node BBR again if another program has changed it.
func (host *Host) congestionDrift() ([]datapath.Drift, error) {
	if !host.config.BBR {
		return nil, nil
	}
	out, err := host.node.SysctlDrift([]netspace.Sysctl{bbr})
	for i := range out {
		out[i].Err = host.setCongestionControl()
	}
	return out, err
}
