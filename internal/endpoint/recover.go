package endpoint

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
)

// Adopt finds the interfaces of the endpoints in the log. It does not interrupt traffic:
// for an intact interface it only replaces the programs behind the links. If an endpoint
// has no interface, because its container has ended or the machine was restarted, the
// endpoint stays in the log. `varve status` shows it, until somebody or DeleteLost deletes it.
func (m *Manager) Adopt(ctx context.Context) error {
	for _, ep := range m.Local() {
		if ep.Adopted && !ContainerExists(ep) {
			m.setState(ep.Ref, "no interface: its container is gone")
			continue
		}
		// An adopted interface still has its programs, or gets them when its rows are in
		// the kernel.
		adopt := m.Links.AdoptInterface
		if ep.Adopted {
			adopt = func(ctx context.Context, _ string) (int, error) { return m.Links.EnsureInterface(ctx, m.specOf(ep)) }
		}
		ifindex, err := adopt(ctx, ep.HostInterface)
		if err == nil {
			err = m.checkOwner(ctx, ep, ifindex)
		}
		if err == nil {
			m.Bindings.set(ep.HostInterface, ifindex)
			continue
		}
		if ContainerExists(ep) && !ep.Adopted {
			// The container still runs: the crash came after the event and before the
			// interface.
			if ifindex, err = m.Links.EnsureInterface(ctx, m.specOf(ep)); err == nil {
				m.Bindings.set(ep.HostInterface, ifindex)
				continue
			}
		}
		m.setState(ep.Ref, "no interface: "+err.Error())
		m.Logger.Warn("an endpoint has no interface; delete it, or add it again", "endpoint", ep.Ref, "error", err)
	}
	return nil
}

// checkOwner returns an error if the interface with an endpoint's name leads to another container. That happens after a
// restore: the log has an earlier container of the same name.
func (m *Manager) checkOwner(ctx context.Context, ep *fsm.Endpoint, ifindex int) error {
	if ep.Adopted || ContainerExists(ep) {
		return nil
	}
	other, err := m.Links.LeadsElsewhere(ctx, datapath.Bound{InterfaceSpec: m.specOf(ep), Ifindex: ifindex})
	if err != nil { // traffic must continue
		m.Logger.Warn("cannot check to which container an interface leads", "endpoint", ep.Ref, "error", err)
	} else if other {
		return errors.New("a container that the log does not have was connected under this name; add it again")
	}
	return nil
}

// Recover completes what a crash interrupted. Call it when the rows are in the kernel. It
// activates every endpoint whose container exists, and removes interfaces that belong to no
// endpoint in the log.
func (m *Manager) Recover(ctx context.Context) {
	known := map[string]bool{}
	for _, ep := range m.Local() {
		known[ep.HostInterface] = true
		if m.State(ep.Ref) != Ready || !ContainerExists(ep) {
			continue
		}
		if err := m.Links.ActivateInterface(ctx, m.specOf(ep)); err != nil {
			m.setState(ep.Ref, "not activated: "+err.Error())
			m.Logger.Warn("an endpoint is not connected; add it again", "endpoint", ep.Ref, "error", err)
		}
	}
	links, err := m.Links.ListInterfaces(ctx)
	if err != nil {
		m.Logger.Warn("cannot look for stale interfaces", "error", err)
		return
	}
	for _, host := range links {
		if known[host] || !strings.HasPrefix(host, datapath.HostPrefix) {
			continue
		}
		if err := m.Links.RemoveInterface(ctx, host); err != nil {
			m.Logger.Warn("cannot remove a stale interface", "interface", host, "error", err)
			continue
		}
		m.Logger.Warn("removed an interface that belongs to no endpoint in the log, as after a crash or a restore; if its container runs, add it again", "interface", host)
	}
}

// Local returns this node's endpoints, sorted by id.
func (m *Manager) Local() []*fsm.Endpoint { return m.Bindings.local.Of(m.View()) }

// NameOf returns the name, "namespace/name", of the endpoint with an id on this node. It is
// empty if the endpoint was deleted. Other nodes use the same ids for their own endpoints.
func (m *Manager) NameOf(id uint32) string {
	local := m.Local()
	i, ok := slices.BinarySearchFunc(local, id, func(e *fsm.Endpoint, id uint32) int { return cmp.Compare(e.ID, id) })
	if !ok {
		return ""
	}
	return local[i].Ref.String()
}
