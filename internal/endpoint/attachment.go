package endpoint

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Attachment identifies an endpoint for the container runtime that requested it (CNI): by
// the name of the network, the runtime's id of the container, and the interface in the
// container. The runtime may remove it long after another container has got the endpoint's
// name.
type Attachment struct{ Network, ContainerID, Interface string }

func (a Attachment) check() error {
	if a.Network == "" || a.ContainerID == "" || a.Interface == "" {
		return errors.New("attachment: network, container_id and interface must all be set")
	}
	return nil
}

// lockName returns the key that serializes the calls for one attachment. No endpoint can
// have this name.
func (a Attachment) lockName() fsm.EndpointRef {
	return fsm.EndpointRef{Namespace: a.Network + "/" + a.ContainerID, Name: a.Interface}
}

func attachmentOf(e *fsm.Endpoint) Attachment {
	if e.ContainerID == "" {
		return Attachment{}
	}
	return Attachment{e.CNINetwork, e.ContainerID, e.ContainerInterface}
}

// addWorkload adds what the orchestrator knows about the workload. So the workload has its own
// policy from its first packet.
func (m *Manager) addWorkload(ctx context.Context, w *checkedSpec) error {
	if m.Workloads == nil {
		return nil
	}
	known, err := m.Workloads.Workload(ctx, w.Ref, w.WorkloadUID)
	if err != nil {
		return err
	}
	w.WorkloadUID, w.Labels, w.ServiceAccount, w.NamedPorts = known.Uid, known.Labels, known.ServiceAccount, nil
	for _, p := range known.NamedPorts {
		w.NamedPorts = append(w.NamedPorts, fsm.NamedPort{Name: strings.ToLower(p.Name), Protocol: uint8(p.Protocol), Port: uint16(p.Port)})
	}
	return nil
}

// Detach deletes the endpoint of an attachment. Deleted is false if there is none. If an
// Add of the attachment is running, Detach waits for it.
func (m *Manager) Detach(ctx context.Context, actor string, a Attachment) (deleted bool, err error) {
	if err := a.check(); err != nil {
		return false, withKind(ErrInvalid, err)
	}
	defer m.lock(a.lockName())()
	is := func(e *fsm.Endpoint) bool { return attachmentOf(e) == a }
	local := m.Local()
	i := slices.IndexFunc(local, is)
	if i < 0 {
		return false, nil
	}
	return m.deleteIf(ctx, actor, local[i].Ref, m.disconnectEnded, is)
}

// disconnectEnded disconnects an endpoint whose container the runtime is stopping. It leaves an adopted interface,
// because the plugin that made it will remove it. Until then the BPF programs drop every packet, because the endpoint
// has no row any more.
func (m *Manager) disconnectEnded(ctx context.Context, host string, adopted bool) error {
	if adopted {
		return nil
	}
	return m.disconnect(ctx, host, adopted)
}

// Collect deletes the endpoints of a network that the runtime does not know any more. It
// continues after errors.
func (m *Manager) Collect(ctx context.Context, actor, network string, keep []Attachment) (deleted []fsm.EndpointRef, err error) {
	if network == "" {
		return nil, withKind(ErrInvalid, errors.New("network: empty; give the name of a network"))
	}
	var errs []error
	for _, e := range m.Local() {
		a := attachmentOf(e)
		if a.Network != network || slices.Contains(keep, a) {
			continue
		}
		done, err := m.Detach(ctx, actor, a)
		if err != nil {
			errs = append(errs, err)
		} else if done {
			deleted = append(deleted, e.Ref)
		}
	}
	return deleted, errors.Join(errs...)
}
