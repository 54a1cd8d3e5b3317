package fsm

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Workload finds the workload of an orchestrator by name.
func (v View) Workload(ref EndpointRef) (*Workload, bool) {
	return lookup(v.tables().workloads, ref.key())
}

// Workloads yields every workload of an orchestrator, sorted by namespace and name.
func (v View) Workloads() iter.Seq[*Workload] { return all(v.tables().workloads) }

// Epoch is the highest epoch that an event had, see eventpb.Event.
func (v View) Epoch() uint64 { return v.tables().followerEpoch }

// applyWorkload replaces an endpoint's labels, service account and ports by those that the
// orchestrator reports for its workload. It returns the endpoint's workloadKey.
func (s *State) applyWorkload(c *change, ref EndpointRef, uid string) []byte {
	if uid == "" {
		return c.decoded.workload
	}
	w, ok := findCell(&s.write.workload, s.workloads, ref.key())
	if !ok || w.row.UID != uid {
		return c.decoded.workload
	}
	e := &c.decoded.endpoint
	e.Labels, e.ServiceAccount, e.NamedPorts = w.row.Labels, w.row.ServiceAccount, w.row.NamedPorts
	c.decoded.workload = workloadKey(c.decoded.workload[:0], e)
	return c.decoded.workload
}

// workloadSet stores a workload. If the workload has an endpoint, that changes, too.
func (s *State) workloadSet(c *change, p *eventpb.WorkloadSet) error {
	w, err := workloadOf(p, s.labelLimit())
	if err != nil {
		return err
	}
	w.Revision = c.rev
	if cell, ok := s.endpointCell(w.Ref); ok {
		switch e := &cell.row; {
		case e.WorkloadUID == w.UID && !w.describes(e):
			err = s.updateFromWorkload(c, cell, &w)
		case e.WorkloadUID != w.UID && e.WorkloadUID != "" && p.Node != "" && p.Node != e.Node:
			s.removeEndpoint(c, cell.key, e)
		}
	}
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.Ref, err)
	}
	s.putWorkload(w)
	return nil
}

// putWorkload stores a workload. Workloads and endpoints with equal labels share them.
func (s *State) putWorkload(w Workload) {
	key, e := w.Ref.key(), Endpoint{Labels: w.Labels, ServiceAccount: w.ServiceAccount}
	need := s.needOf(w.Ref.Namespace, &e, workloadKey(nil, &e))
	w.Ref, w.UID, w.Labels, w.ServiceAccount = refOf(key), strings.Clone(w.UID), need.workload, need.account
	put(s, s.workloads, &s.write.workload, key, w)
}

// updateFromWorkload gives an endpoint the labels, service account and ports of its workload.
func (s *State) updateFromWorkload(c *change, cell *cell[string, Endpoint], w *Workload) error {
	e := Endpoint{Labels: w.Labels, ServiceAccount: w.ServiceAccount}
	need := s.needOf(w.Ref.Namespace, &e, workloadKey(nil, &e))
	id, err := s.exchangeIdentity(c, cell.row.Identity, need)
	if err != nil {
		return err
	}
	row := s.editEndpoint(cell)
	if row.Identity != id {
		row.Identity, row.IdentityRevision = id, c.rev
	}
	row.Labels, row.ServiceAccount, row.NamedPorts, row.Revision = need.workload, need.account, w.NamedPorts, c.rev
	if s.corrected(CorrectionSelectedBackends) {
		s.reselect(c, row.Ref, [2]netip.Addr{}, row, false)
	}
	return nil
}

// describes reports whether the endpoint already has the workload's labels, service account and ports.
func (w *Workload) describes(e *Endpoint) bool {
	return maps.Equal(w.Labels, e.Labels) && w.ServiceAccount == e.ServiceAccount && slices.Equal(w.NamedPorts, e.NamedPorts)
}

func (s *State) workloadDeleted(p *eventpb.WorkloadDeleted) error {
	ref := EndpointRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}
	w, ok := lookup(s.workloads, ref.key())
	if !ok || w.UID != p.Uid {
		return fmt.Errorf("workload %s with uid %.80q does not exist", ref, p.Uid)
	}
	remove(s, s.workloads, &s.write.workload, ref.key())
	return nil
}

func workloadOf(p *eventpb.WorkloadSet, labelLimit int) (Workload, error) {
	w := Workload{Ref: EndpointRef{p.GetRef().GetNamespace(), p.GetRef().GetName()}, UID: p.GetUid(), Labels: p.GetLabels()}
	err := checkRef(w.Ref)
	if err == nil {
		err = checkLabels(w.Labels, labelLimit)
	}
	if err == nil && w.UID == "" {
		err = errors.New("uid: missing")
	}
	if err == nil {
		err = checkText(w.UID, maxNodeText, false)
	}
	if err == nil {
		w.ServiceAccount, err = serviceAccount(p.GetServiceAccount())
	}
	if err == nil {
		w.NamedPorts, err = namedPorts(p.GetNamedPorts())
	}
	if err != nil {
		return w, fmt.Errorf("workload %s: %w", w.Ref, err)
	}
	return w, nil
}

func canonWorkload(b []byte, w *Workload) []byte {
	b = appendString(b, w.Ref.Namespace)
	b = appendString(b, w.Ref.Name)
	b = appendString(b, w.UID)
	b = appendMap(b, w.Labels)
	b = appendString(b, w.ServiceAccount)
	b = appendPorts(b, w.NamedPorts)
	return appendUint(b, uint64(w.Revision))
}

func workloadPB(w *Workload) *eventpb.SnapshotWorkload {
	return &eventpb.SnapshotWorkload{Revision: uint64(w.Revision), Set: w.Event()}
}

// Event returns the payload that would set the workload as it is.
func (w *Workload) Event() *eventpb.WorkloadSet {
	return &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: w.Ref.Namespace, Name: w.Ref.Name}, Uid: w.UID,
		Labels: w.Labels, ServiceAccount: w.ServiceAccount, NamedPorts: portsPB(w.NamedPorts),
	}
}

func portsPB(ports []NamedPort) (out []*eventpb.NamedPort) {
	for _, p := range ports {
		out = append(out, &eventpb.NamedPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
	}
	return out
}

func (l *loader) workload(pb *eventpb.SnapshotWorkload) error {
	w, err := workloadOf(pb.GetSet(), maxManyLabels)
	if err != nil {
		return err
	}
	if err := l.next(sectionWorkloads, w.Ref.key()); err != nil {
		return err
	}
	w.Revision = log.Revision(pb.Revision)
	l.s.putWorkload(w)
	return l.revisions(pb.Revision)
}

// Matches reports whether an event would change nothing about the workload.
func (w *Workload) Matches(p *eventpb.WorkloadSet) bool {
	other, err := workloadOf(p, maxManyLabels)
	return err == nil && w.UID == other.UID && maps.Equal(w.Labels, other.Labels) && w.ServiceAccount == other.ServiceAccount && slices.Equal(w.NamedPorts, other.NamedPorts)
}
