package endpoint

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Spec describes a workload that is to be connected.
type Spec struct {
	Ref            fsm.EndpointRef // an empty namespace means DefaultNamespace
	Labels         map[string]string
	ServiceAccount string // empty: the default one of the namespace
	// Netns is the path of the container's network namespace.
	Netns string
	// ContainerInterface is the name of the interface in the container; empty: eth0.
	ContainerInterface string
	Addresses          []netip.Addr // at most one for each family; a family without one gets a free address
	NamedPorts         []fsm.NamedPort
	// HostPorts are ports of the node that lead to the workload. They cannot be changed later.
	HostPorts []fsm.HostPort
	MTU       uint32 // 0: the MTU of the node
	BigTCP    bool
	// IngressBandwidth and EgressBandwidth limit what the workload receives and sends, in
	// bits per second; 0: no limit.
	IngressBandwidth, EgressBandwidth uint64
	AuditMode                         bool
	// Attachment identifies the endpoint for the container runtime that requests it, if
	// there is one. WorkloadUID is the orchestrator's id of the workload, if the runtime
	// knows it.
	Attachment  Attachment
	WorkloadUID string
	// Adopt: the interface exists already, and somebody else made it. It stays as it is, so
	// Addresses, MTU, BigTCP and limits must not be set. Routed: other nodes can reach it
	// at its addresses.
	Adopt, Routed bool
	// RecordOnly appends the event, but leaves the interface as it is until the next Add.
	// So all containers that exist when the agent starts are known before policy applies to
	// any of them.
	RecordOnly bool
}

// DefaultNamespace is the namespace of an endpoint whose Spec has none.
const DefaultNamespace = "default"

const defaultInterface = "eth0"

// checkedSpec is a checked Spec.
type checkedSpec struct {
	Spec
	netnsID    string
	ipv4, ipv6 netip.Addr // the zero Addr: choose one
}

func (m *Manager) check(s Spec) (checkedSpec, error) {
	w := checkedSpec{Spec: s}
	if w.Ref.Namespace == "" {
		w.Ref.Namespace = DefaultNamespace
	}
	if a := w.Attachment; a != (Attachment{}) {
		if err := a.check(); err != nil {
			return w, err
		}
		w.ContainerInterface = a.Interface
	}
	if w.ContainerInterface == "" {
		w.ContainerInterface = defaultInterface
	}
	if w.ServiceAccount == "" {
		w.ServiceAccount = policy.DefaultName
	}
	if w.Ref.Name == "" {
		return w, errors.New("name: empty; give the endpoint a name")
	}
	if w.Netns == "" {
		return w, errors.New("netns: empty; give the path of the container's network namespace, e.g. /run/netns/web or /proc/PID/ns/net")
	}
	if w.MTU != 0 && w.MTU < 1280 || w.MTU > 65535 {
		return w, fmt.Errorf("mtu: %d; want 1280 to 65535, or 0 for the setting of the agent", w.MTU)
	}
	switch {
	case w.Routed && !w.Adopt:
		return w, errors.New("routed: only for adopted interfaces")
	case w.Adopt && (len(w.Addresses) > 0 || w.MTU != 0 || w.BigTCP || w.IngressBandwidth|w.EgressBandwidth != 0):
		return w, errors.New("adopt: leave out addresses, mtu, big_tcp and bandwidths; the interface has them already")
	}
	if w.Adopt && len(w.HostPorts) > 0 {
		return w, errors.New("adopt: leave out host_ports; the network that has made the interface publishes its ports")
	}
	if err := m.checkLabelCount(w.Labels); err != nil {
		return w, err
	}
	if len(w.NamedPorts) > fsm.MaxNamedPorts {
		return w, fmt.Errorf("named_ports: got %d, at most %d are allowed", len(w.NamedPorts), fsm.MaxNamedPorts)
	}
	_, err := fsm.ParseHostPorts(hostPortEvents(w.HostPorts))
	if err != nil {
		return w, err
	}
	if w.netnsID, err = datapath.NetnsID(w.Netns); err != nil {
		return w, fmt.Errorf("netns: %w", err)
	}
	for i, addr := range s.Addresses {
		if err := m.checkAddress(&w, addr.Unmap()); err != nil {
			return w, fmt.Errorf("addresses[%d]: %w", i, err)
		}
	}
	w.NamedPorts = slices.Clone(s.NamedPorts)
	for i := range w.NamedPorts {
		p := &w.NamedPorts[i]
		switch {
		case p.Port == 0:
			return w, fmt.Errorf("named_ports[%d].port: 0; want 1 to 65535", i)
		case p.Name == "":
			return w, fmt.Errorf("named_ports[%d].name: empty", i)
		}
		p.Name = strings.ToLower(p.Name)
	}
	return w, nil
}

// checkLabelCount refuses more labels than the state accepts. The state checks that too, but its reason does not reach the
// caller if the log answers late.
func (m *Manager) checkLabelCount(labels map[string]string) error {
	if most := m.View().MaxLabels(); len(labels) > most {
		return fmt.Errorf("labels: got %d, at most %d are allowed", len(labels), most)
	}
	return nil
}

func (m *Manager) checkAddress(w *checkedSpec, addr netip.Addr) error {
	slot, on, flag := &w.ipv6, m.IPv6Range.IsValid(), "enable-ipv6"
	if addr.Is4() {
		slot, on, flag = &w.ipv4, m.IPv4Range.IsValid(), "enable-ipv4"
	}
	switch {
	case !on:
		return fmt.Errorf("%s: the agent runs with --%s=false", addr, flag)
	case slot.IsValid():
		return fmt.Errorf("%s: a second address of the same family (%s); give at most one for each", addr, slot)
	case addr.IsUnspecified() || addr.IsLoopback() || addr.IsMulticast() || addr.IsLinkLocalUnicast() || addr.Zone() != "" || isReserved(addr):
		return fmt.Errorf("%s: is not a unicast address that a container can have", addr)
	}
	*slot = addr
	return nil
}

// isReserved reports whether addr is in 0.0.0.0/8 or 240.0.0.0/4. IPv4 hosts neither send
// to these addresses nor accept packets from them.
func isReserved(addr netip.Addr) bool {
	return addr.Is4() && (addr.As4()[0] == 0 || addr.As4()[0] >= 240)
}

func portEvents(ports []fsm.NamedPort) []*eventpb.NamedPort {
	var out []*eventpb.NamedPort
	for _, p := range ports {
		out = append(out, &eventpb.NamedPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
	}
	return out
}

// samePorts compares two lists without regard to their order.
func samePorts(a, b []fsm.NamedPort) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(p fsm.NamedPort) bool { return !slices.Contains(b, p) })
}
