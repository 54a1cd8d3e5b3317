package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
)

// Repair repairs an endpoint's interface, and returns what somebody else had changed. It
// waits until a running Add or Delete of the endpoint ends. If that has replaced the
// endpoint, Repair does nothing.
func (m *Manager) Repair(ctx context.Context, ep *fsm.Endpoint) ([]datapath.Drift, error) {
	defer m.lock(ep.Ref)()
	now, ok := m.View().Endpoint(ep.Ref)
	if !ok || now.Incarnation != ep.Incarnation || now.Node != m.Node {
		return nil, nil
	}
	b, ok := m.InterfaceOf(now)
	if !ok {
		if !ContainerExists(now) {
			return nil, nil
		}
		return []datapath.Drift{{Kind: datapath.DriftInterface, Object: "interface " + now.HostInterface, What: "is gone", Err: m.recreate(ctx, now)}}, nil
	}
	ds, err := m.Links.RepairInterface(ctx, b)
	for i := range ds {
		if errors.Is(ds[i].Err, datapath.ErrNoInterface) {
			ds[i].Err = m.recreate(ctx, now)
		}
	}
	return ds, err
}

// ContainerExists reports whether the container of an endpoint still exists.
func ContainerExists(ep *fsm.Endpoint) bool {
	id, err := datapath.NetnsID(ep.Netns)
	return err == nil && id == ep.NetnsID
}

// recreate creates a missing interface again if its container still exists. Otherwise the
// endpoint stays in the log, without rows in the kernel, until somebody deletes it. Call it
// under the endpoint's lock.
func (m *Manager) recreate(ctx context.Context, ep *fsm.Endpoint) error {
	spec := m.specOf(ep)
	id, err := datapath.NetnsID(ep.Netns)
	if err == nil && id != ep.NetnsID {
		err = datapath.ErrNoNamespace
	}
	var ifindex int
	if err == nil {
		ifindex, err = m.Links.EnsureInterface(ctx, spec)
	}
	if err != nil {
		m.Bindings.remove(ep.HostInterface)
		m.setState(ep.Ref, "no interface: "+err.Error())
		// Remove the endpoint's row now: the kernel may soon give the interface number to another interface.
		return errors.Join(err, m.Tables.Resync(ctx), m.disconnect(ctx, ep.HostInterface, ep.Adopted))
	}
	m.Bindings.set(ep.HostInterface, ifindex)
	if err = m.Tables.Resync(ctx); err == nil {
		err = m.Links.ActivateInterface(ctx, spec)
	}
	if err != nil {
		m.setState(ep.Ref, "not activated: "+err.Error())
		return err
	}
	m.setState(ep.Ref, Ready)
	return nil
}

// InterfaceOf returns the interface that an endpoint should have, if it has one.
func (m *Manager) InterfaceOf(ep *fsm.Endpoint) (datapath.Bound, bool) {
	ifindex := m.Bindings.get(ep.HostInterface)
	return datapath.Bound{InterfaceSpec: m.specOf(ep), Ifindex: ifindex}, ifindex != 0
}

// DeleteGone deletes endpoints with an adopted interface that no longer exists, with or without
// its container. Nobody else may report the deletion. If the runtime deletes the endpoint
// later, that is no error.
func (m *Manager) DeleteGone(ctx context.Context) error {
	var errs []error
	for _, ep := range m.Local() {
		if ep.Adopted && m.interfaceGone(ctx, ep) {
			_, err := m.deleteIf(ctx, "agent:"+m.Node, ep.Ref, m.disconnect, func(now *fsm.Endpoint) bool { return now.ID == ep.ID && now.Incarnation == ep.Incarnation })
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// interfaceGone reports whether an adopted interface no longer exists, because its container has
// ended or was connected to another network.
func (m *Manager) interfaceGone(ctx context.Context, ep *fsm.Endpoint) bool {
	if namespaceGone(ep) {
		return true
	}
	if m.Bindings.get(ep.HostInterface) != 0 {
		return false // if it is removed later, Repair notices it
	}
	found, err := m.Links.FindInterface(ctx, ep.Netns, ep.ContainerInterface)
	return errors.Is(err, datapath.ErrNoInterface) || err == nil && found.HostName != ep.HostInterface
}

// MTU is the MTU for interfaces that have no setting of their own, and the limit for all. New interfaces get them at
// once, and existing ones through Manager.ApplyMTU. It is safe for concurrent use.
type MTU struct {
	now     atomic.Int64
	limit   atomic.Int64 // 0: none
	applied atomic.Bool  // every interface has the current MTU
}

// NewMTU returns an MTU with its first value. While that is 0, interfaces keep the MTU that they have.
func NewMTU(mtu int) *MTU {
	m := new(MTU)
	m.now.Store(int64(mtu))
	return m
}

// Get returns the MTU for new interfaces.
func (m *MTU) Get() int { return m.of(0) }

// of returns the MTU for an interface with a setting of its own, or with 0.
func (m *MTU) of(own int) int {
	now := int(m.now.Load())
	if now == 0 {
		return 0
	}
	want := cmp.Or(own, now)
	return min(want, cmp.Or(int(m.limit.Load()), want))
}

// SetLimit lowers each larger MTU to limit, also an endpoint's own. 0 removes the limit.
func (m *MTU) SetLimit(limit int) {
	if m.limit.Swap(int64(limit)) != int64(limit) {
		m.applied.Store(false)
	}
}

// Set changes the MTU for new interfaces.
func (m *MTU) Set(mtu int) {
	if m.now.Swap(int64(mtu)) != int64(mtu) {
		m.applied.Store(false)
	}
}

// ApplyMTU applies a changed MTU to the interfaces of running containers.
func (m *Manager) ApplyMTU(ctx context.Context) error {
	if m.MTU.applied.Swap(true) {
		return nil
	}
	var errs []error
	for _, ep := range m.Local() {
		if err := m.resizeOne(ctx, ep); err != nil {
			errs = append(errs, fmt.Errorf("endpoint %s: MTU: %w", ep.Ref, err))
		}
	}
	if len(errs) > 0 {
		m.MTU.applied.Store(false)
	}
	return errors.Join(errs...)
}

func (m *Manager) resizeOne(ctx context.Context, ep *fsm.Endpoint) error {
	defer m.lock(ep.Ref)()
	now, ok := m.View().Endpoint(ep.Ref)
	if !ok || now.Incarnation != ep.Incarnation || now.Adopted || !ContainerExists(now) || m.Bindings.get(now.HostInterface) == 0 {
		return nil
	}
	_, err := m.Links.EnsureInterface(ctx, m.specOf(now))
	return err
}
