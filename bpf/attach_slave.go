package bpf

import "fmt"

// slaveHooks returns the hooks of a container's IPVLAN slave, in the order in which programs are attached. Packets
// from the container pass the egress hook of a slave, but the ingress hook of a veth pair's host side. So the two
// programs are swapped.
func (o *Objects) slaveHooks() []slaveHook {
	return []slaveHook{{hookFrom, &filter{o.ToContainer}}, {hookTo, &filter{o.FromContainer}}}
}

type slaveHook struct {
	hook
	program *filter
}

// AttachSlave attaches both programs to an IPVLAN slave in the caller's network namespace,
// which must be that of the container. It needs Options.Slaves. It pins nothing, because
// the programs belong to filters, which are removed with the interface. It can be repeated,
// and replaces our old programs without a gap.
//
// The error can be ErrForeignFilter.
func (o *Objects) AttachSlave(ifindex int) error {
	for _, h := range o.slaveHooks() {
		if err := putFilter(ifindex, h.hook, h.program.Program); err != nil {
			return fmt.Errorf("interface %d: %s: %w", ifindex, h, err)
		}
	}
	return nil
}

// SlaveAttached reports whether AttachSlave would change nothing.
func (o *Objects) SlaveAttached(ifindex int) (bool, error) {
	for _, h := range o.slaveHooks() {
		if live, err := h.program.live(ifindex, h.hook); err != nil || !live {
			return false, err
		}
	}
	return true, nil
}
