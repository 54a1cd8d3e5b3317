package endpoint

import (
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

func hostPortEvents(ports []fsm.HostPort) []*eventpb.HostPort {
	var out []*eventpb.HostPort
	for _, p := range ports {
		out = append(out, p.Event())
	}
	return out
}

// withholdHostPorts removes the host ports of a runtime's container while the previous release must be able to read the
// log, and reports whether it has. With that release, the container also starts without them. The log refuses those of
// other endpoints.
func (m *Manager) withholdHostPorts(created *eventpb.EndpointCreated) bool {
	if len(created.HostPorts) == 0 || created.ContainerId == "" {
		return false
	}
	upgrade.Trim(m.View(), created)
	return len(created.HostPorts) == 0
}

// noteWithheld records whether an endpoint lacks the host ports that its runtime has asked for.
func (m *Manager) noteWithheld(ref fsm.EndpointRef, withheld bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if withheld {
		m.withheld[ref] = true
	} else {
		delete(m.withheld, ref)
	}
}

// LacksHostPorts reports whether this Manager has connected an endpoint without its host ports, because an upgrade was
// not finished.
func (m *Manager) LacksHostPorts(ref fsm.EndpointRef) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.withheld[ref]
}
