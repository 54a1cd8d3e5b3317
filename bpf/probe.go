package bpf

import (
	"errors"
	"fmt"
	"io"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// AttachProbe makes an interface of the caller's network namespace deliver packets for port 53 to the DNS proxy, and
// other TCP packets to the proxy for requests. Other UDP packets enter the host through the loopback, like those that
// other nodes send to a proxy. No policy applies there, so nobody but the agent must be able to send to it. Nothing is pinned. The
// caller must close the result, and remove the interface.
func (o *Objects) AttachProbe(ifindex int) (io.Closer, error) {
	spec, err := loadProbe()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	program, err := o.loadProgram(spec, "from_probe")
	if err != nil {
		return nil, fmt.Errorf("program for probes: %w", err)
	}
	if !o.clsact {
		l, err := link.AttachTCX(link.TCXOptions{Interface: ifindex, Program: program, Attach: hookFrom.attach})
		if !errors.Is(err, ebpf.ErrNotSupported) {
			return l, errors.Join(err, program.Close())
		}
	}
	if err := putFilter(ifindex, hookFrom, program); err != nil {
		return nil, errors.Join(err, program.Close())
	}
	return program, nil
}

// loadProgram loads the only program of an object file, with those maps of o that it uses.
func (o *Objects) loadProgram(spec *ebpf.CollectionSpec, name string) (*ebpf.Program, error) {
	used := map[string]bool{}
	for _, ins := range spec.Programs[name].Instructions {
		used[ins.Reference()] = true
	}
	for name := range spec.Maps {
		if !used[name] { // the headers declare all maps
			delete(spec.Maps, name)
		}
	}
	c, err := o.loadSharingMaps(spec)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.DetachProgram(name), nil
}
