package endpoint

import (
	"context"
	"errors"
	"slices"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
)

// DeleteLost deletes the endpoints that a runtime has connected, and whose network namespace and interface are both
// gone. A runtime that forgets a container, as after a power loss, sends no DEL; a late one is no error. due says
// which of them to delete now; it is called once for each.
func (m *Manager) DeleteLost(ctx context.Context, due func(*fsm.Endpoint) bool) error {
	var lost []*fsm.Endpoint
	for _, ep := range m.Local() {
		ofRuntime := ep.ContainerID != "" && !ep.Adopted
		if ofRuntime && m.lacksInterface(ep) && namespaceGone(ep) && due(ep) {
			lost = append(lost, ep)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	// An agent that lacks the mounts of the host sees no namespace at all. The interface then shows that it exists.
	links, err := m.Links.ListInterfaces(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, ep := range lost {
		deleted, err := m.deleteIf(ctx, "agent:"+m.Node, ep.Ref, m.disconnect, func(now *fsm.Endpoint) bool {
			isSame := now.ID == ep.ID && now.Node == m.Node
			return isSame && m.lacksInterface(now) && !slices.Contains(links, now.HostInterface)
		})
		errs = append(errs, err)
		if deleted && err == nil {
			m.Logger.Info("deleted the endpoint of a container that has ended without a CNI DEL", "endpoint", ep.Ref)
		}
	}
	return errors.Join(errs...)
}

// namespaceGone is the opposite of [ContainerExists], except that it is false if that is not known.
func namespaceGone(ep *fsm.Endpoint) bool {
	id, err := datapath.NetnsID(ep.Netns)
	return errors.Is(err, datapath.ErrNoNamespace) || (err == nil && id != ep.NetnsID)
}
