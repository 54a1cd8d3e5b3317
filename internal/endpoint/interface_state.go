package endpoint

import (
	"context"
	"errors"
	"fmt"

	"github.com/varve-net/varve/fsm"
)

// RecordInterfaces tells the log which endpoints have lost their interface, and which have one
// again. Services send no connections to an endpoint without an interface.
func (m *Manager) RecordInterfaces(ctx context.Context) error {
	var errs []error
	for _, ep := range m.Local() {
		if ep.NoInterface != m.lacksInterface(ep) {
			unlock := m.lock(ep.Ref)
			errs = append(errs, m.recordInterface(ctx, ep.Ref))
			unlock()
		}
	}
	return errors.Join(errs...)
}

func (m *Manager) lacksInterface(ep *fsm.Endpoint) bool { return m.Bindings.get(ep.HostInterface) == 0 }

// recordInterface is RecordInterfaces for one endpoint, whose lock the caller holds. It waits
// for the correction, because older nodes cannot read the event.
func (m *Manager) recordInterface(ctx context.Context, ref fsm.EndpointRef) error {
	view := m.View()
	ep, ok := view.Endpoint(ref)
	isLocal := ok && ep.Node == m.Node
	if !isLocal || ep.NoInterface == m.lacksInterface(ep) || !view.Corrected(fsm.CorrectionSelectedBackends) {
		return nil
	}
	update := updateOf(ep)
	update.NoInterface = !ep.NoInterface
	rev, err := m.update(ctx, "agent:"+m.Node, update)
	if err == nil {
		err = m.waitInForce(ctx, rev)
	}
	if err != nil {
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: tell its services whether it has an interface: %w", ref, err))
	}
	return nil
}
