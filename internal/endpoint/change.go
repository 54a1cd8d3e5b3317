package endpoint

import (
	"context"
	"fmt"
	"maps"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// updateOf returns an event that leaves everything as in old.
func updateOf(old *fsm.Endpoint) *eventpb.EndpointUpdated {
	return &eventpb.EndpointUpdated{
		Ref: refEvent(old.Ref), Incarnation: old.Incarnation, Labels: old.Labels, ServiceAccount: old.ServiceAccount,
		Mtu: uint32(old.MTU), BigTcp: old.BigTCP, SockOps: old.SockOps, PolicyAuditMode: old.AuditMode, NamedPorts: portEvents(old.NamedPorts),
		IngressBandwidth: old.IngressBandwidth, EgressBandwidth: old.EgressBandwidth, NoInterface: old.NoInterface,
	}
}

func (m *Manager) update(ctx context.Context, actor string, update *eventpb.EndpointUpdated) (log.Revision, error) {
	rev, err := m.Facts.Append(ctx, actor, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: update}})
	if err != nil {
		return 0, withKind(ErrRefused, err)
	}
	return rev, nil
}

// change edits a local endpoint, appends the event, and waits until it is in force. If edit
// returns false, nothing changes.
func (m *Manager) change(ctx context.Context, actor string, ref fsm.EndpointRef, edit func(*eventpb.EndpointUpdated) (bool, error)) error {
	defer m.lock(ref)()
	old, ok := m.View().Endpoint(ref)
	if !ok {
		names := phrase.Names(m.View().Endpoints(), func(e *fsm.Endpoint) string { return e.Ref.String() })
		return withKind(ErrNotFound, fmt.Errorf("endpoint %s does not exist; see `varve endpoint list`%s", ref, phrase.Hint(ref.String(), names)))
	}
	if old.Node != m.Node {
		return withKind(ErrRefused, fmt.Errorf("endpoint %s: is on node %s; change it there", ref, old.Node))
	}
	update := updateOf(old)
	if changed, err := edit(update); err != nil || !changed {
		return err
	}
	rev, err := m.update(ctx, actor, update)
	if err != nil {
		return err
	}
	if err := m.waitInForce(ctx, rev); err != nil {
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: recorded at revision %d, but not in force in the kernel: %w", ref, rev, err))
	}
	return nil
}

// SetLabels sets and removes labels of a local endpoint. It returns when the change is in
// force.
func (m *Manager) SetLabels(ctx context.Context, actor string, ref fsm.EndpointRef, set map[string]string, remove []string) error {
	if e, ok := m.View().Endpoint(ref); ok && e.WorkloadUID != "" {
		return withKind(ErrRefused, fmt.Errorf("endpoint %s: has the labels of its pod; change them there, for example with `kubectl label pod`", ref))
	}
	return m.change(ctx, actor, ref, func(u *eventpb.EndpointUpdated) (bool, error) {
		old := u.Labels
		u.Labels = maps.Clone(old)
		if u.Labels == nil {
			u.Labels = map[string]string{}
		}
		for _, k := range remove {
			if _, ok := set[k]; ok {
				return false, withKind(ErrInvalid, fmt.Errorf("label %s: both set and removed", k))
			}
			delete(u.Labels, k)
		}
		maps.Copy(u.Labels, set)
		if err := m.checkLabelCount(u.Labels); err != nil {
			return false, withKind(ErrInvalid, err)
		}
		return !maps.Equal(u.Labels, old), nil
	})
}

// Options are the settings that can change while an endpoint runs; nil: no change.
type Options struct {
	AuditMode *bool
	SockOps   *eventpb.SockOps
}

// Configure changes options of a local endpoint. It returns when the change is in force.
func (m *Manager) Configure(ctx context.Context, actor string, ref fsm.EndpointRef, o Options) error {
	return m.change(ctx, actor, ref, func(u *eventpb.EndpointUpdated) (bool, error) {
		audit, sockOps := u.PolicyAuditMode, u.SockOps
		if o.AuditMode != nil {
			u.PolicyAuditMode = *o.AuditMode
		}
		if o.SockOps != nil {
			u.SockOps = *o.SockOps
		}
		return u.PolicyAuditMode != audit || u.SockOps != sockOps, nil
	})
}

// Delete disconnects a local endpoint and deletes it from the log. Deleted is false if it
// does not exist.
func (m *Manager) Delete(ctx context.Context, actor string, ref fsm.EndpointRef) (deleted bool, err error) {
	return m.deleteIf(ctx, actor, ref, m.disconnect, func(*fsm.Endpoint) bool { return true })
}

// deleteIf does the same as Delete, but only if the endpoint is still the one that the
// caller means.
func (m *Manager) deleteIf(ctx context.Context, actor string, ref fsm.EndpointRef, disconnect disconnecter, meant func(*fsm.Endpoint) bool) (deleted bool, err error) {
	defer m.lock(ref)()
	old, ok := m.View().Endpoint(ref)
	if !ok || !meant(old) {
		return false, nil
	}
	if old.Node != m.Node {
		return false, withKind(ErrRefused, fmt.Errorf("endpoint %s: is on node %s; delete it there", ref, old.Node))
	}
	return true, m.remove(ctx, actor, old, disconnect)
}

// disconnecter is the type of Manager.disconnect. A caller can use another function
// instead.
type disconnecter func(ctx context.Context, host string, adopted bool) error

// remove disconnects the container, and then deletes the endpoint from the log. In this
// order, no other container can get the address while the old interface can still send from
// it.
func (m *Manager) remove(ctx context.Context, actor string, old *fsm.Endpoint, disconnect disconnecter) error {
	ctx = context.WithoutCancel(ctx)
	if old.IngressBandwidth != 0 && ContainerExists(old) {
		// The limit for received traffic has its own device, which is not removed with the
		// interface.
		free := *old
		free.IngressBandwidth = 0
		if _, err := m.Links.EnsureInterface(ctx, m.specOf(&free)); err != nil {
			m.Logger.Warn("cannot remove the device that limits what a container receives", "endpoint", old.Ref, "error", err)
		}
	}
	if err := disconnect(ctx, old.HostInterface, old.Adopted); err != nil {
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: %w", old.Ref, err))
	}
	rev, err := m.Facts.Append(ctx, actor, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
		Ref: refEvent(old.Ref), Incarnation: old.Incarnation,
	}}})
	if err != nil {
		m.setState(old.Ref, "disconnected, but still recorded: "+err.Error())
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: disconnected, but still recorded; delete it again: %w", old.Ref, err))
	}
	m.setState(old.Ref, Ready)
	m.noteWithheld(old.Ref, false)
	if err := m.waitInForce(ctx, rev); err != nil {
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: deleted at revision %d, but its rows are still in the kernel: %w", old.Ref, rev, err))
	}
	m.Bindings.remove(old.HostInterface)
	return nil
}
