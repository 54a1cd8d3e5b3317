package dataplane

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// congestionControl is the algorithm for new TCP sockets of a network namespace, of both families. BBR needs no qdisc:
// without fq, TCP paces by itself (net/ipv4/tcp_bbr.c).
const congestionControl = "ipv4/tcp_congestion_control"

var bbr = sysctl{congestionControl, "bbr"}

// containerCongestionControl returns the setting for containers while BBR is on.
func (c Config) containerCongestionControl() sysctl {
	if c.BBRHostOnly {
		return sysctl{congestionControl, "cubic"}
	}
	return bbr
}

// setCongestionControl gives the node BBR, and checks that containers can get their algorithm. If BBR is off, it undoes
// what an earlier agent has set.
func (d *Dataplane) setCongestionControl() error {
	if !d.config.BBR {
		return d.resetCongestionControl()
	}
	if err := d.recordHostChanges(NodeSpec{}, []sysctl{bbr}); err != nil {
		return err
	}
	return d.node.do(func() error {
		if err := bbr.set(); err != nil {
			return explainCongestionControl("enable-bbr", bbr.value, err)
		}
		if !d.config.BBRHostOnly {
			return nil
		}
		// The kernel removes this namespace when the thread leaves it.
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enable-bbr-hostns-only: network namespace for a trial: %w", err)
		}
		s := d.config.containerCongestionControl()
		return explainCongestionControl("enable-bbr-hostns-only", s.value, s.set())
	})
}

// explainCongestionControl adds the remedy to an error of tcp_set_default_congestion_control, which loads missing modules.
func explainCongestionControl(flag, algorithm string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOENT):
		return fmt.Errorf("%s: this kernel lacks the congestion control %s; install the module tcp_%[2]s, or leave the setting out", flag, algorithm)
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("%s: %w; add %s to the machine's sysctl net.ipv4.tcp_allowed_congestion_control, or leave the setting out", flag, err, algorithm)
	}
	return fmt.Errorf("%s: sysctl net.ipv4.tcp_congestion_control=%s: %w", flag, algorithm, err)
}

// resetCongestionControl gives the node its earlier algorithm back, unless somebody has chosen another since.
func (d *Dataplane) resetCongestionControl() error {
	r, err := d.loadRecord()
	i := slices.IndexFunc(r.Sysctls, func(o oldSysctl) bool { return o.File == congestionControl })
	if err != nil || i < 0 {
		return err
	}
	if old := r.Sysctls[i]; d.node.sysctlIs(old.File, old.Set) {
		if err := d.node.setIfPresent([]sysctl{{old.File, old.Was}}); err != nil {
			return err
		}
	}
	r.Sysctls = slices.Delete(r.Sysctls, i, i+1)
	return d.writeRecord(r)
}

// congestionDrift gives the node BBR again if another program has changed it.
func (d *Dataplane) congestionDrift() ([]Drift, error) {
	if !d.config.BBR {
		return nil, nil
	}
	out, err := d.node.sysctlDrift([]sysctl{bbr})
	for i := range out {
		out[i].Err = d.setCongestionControl()
	}
	return out, err
}

// setContainerCongestionControl sets the algorithm of a container that is not connected yet. A later choice of the
// container stays. A new namespace inherits from the machine's first one, which need not be the node's.
func (d *Dataplane) setContainerCongestionControl(s InterfaceSpec) error {
	if !d.config.BBR || s.Adopted {
		return nil
	}
	s, err := withDefaults(s)
	if err != nil {
		return err
	}
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.close()
	if l, err := pod.link(s.ContainerName); err != nil || l != nil {
		return err
	}
	if same, err := d.node.is(pod); err != nil || same { // checkContainer refuses it
		return err
	}
	return pod.setSysctls([]sysctl{d.config.containerCongestionControl()})
}
