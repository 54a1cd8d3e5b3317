package genhistory

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file has the steps of EveryKind for the other cluster, settings, restores and clients.

const remote = "west"

func (w *kindsWriter) connect() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name:       remote,
		OwnName:    remote,
		Authority:  []byte("certificate of west"),
		Addresses:  []string{"192.0.2.101:4747"},
		Ranges:     []string{"10.8.0.0/16"},
		Namespaces: pick(w, nil, []string{"shop"}),
	}}})
}

func (w *kindsWriter) disconnect() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: remote}}})
}

func (w *kindsWriter) checkRemote() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChecked{ClusterChecked: &eventpb.ClusterChecked{Name: remote, Silent: w.oneIn(2)}}})
}

// reportRemote reports the other cluster's node and one of its pods, which is a backend of shop/web.
func (w *kindsWriter) reportRemote() {
	i := w.rand.IntN(len(RemotePods))
	name, address := fsm.ParseEndpointRef(RemotePods[i]).Name, []byte{10, 8, 0, byte(10 + i)}
	labels := new(eventpb.LabelSet)
	for _, l := range policy.EndpointLabels(remote, "shop", nil, w.podLabels(name), "") {
		labels.Labels = append(labels.Labels, l.String())
	}
	ref, list := &eventpb.EndpointRef{Namespace: "shop", Name: name}, &eventpb.BackendsRef{Namespace: "shop", Name: "~web"}
	web := &eventpb.ServiceRef{Namespace: "shop", Name: "web"}
	report := &eventpb.ClusterChanged{Name: remote, Revision: uint64(len(w.Views)), Chain: bytes.Repeat([]byte{7}, 32)}
	if w.oneIn(5) {
		report.EndpointsRemoved = []*eventpb.EndpointRef{ref}
		report.BackendsRemoved = []*eventpb.BackendsRef{list}
		report.ExportsRemoved = []*eventpb.ServiceRef{web}
	} else {
		report.Nodes = []*eventpb.RemoteNode{{Name: "w1", TunnelAddresses: [][]byte{{192, 0, 2, 101}}, EndpointCidrs: []string{"10.8.0.0/24"}}}
		report.Identities = []*eventpb.LabelSet{labels}
		report.Endpoints = []*eventpb.RemoteEndpoint{
			{Ref: ref, Node: "w1", Addresses: [][]byte{address}, NamedPorts: w.namedPorts(), Revision: report.Revision},
		}
		report.Backends = []*eventpb.BackendsChanged{{
			Ref:     list,
			Service: "web",
			Ports:   w.backendPorts(),
			Changed: []*eventpb.Backend{{Address: address, Ready: !w.oneIn(4), Serving: true, Node: "w1", Name: name}},
		}}
		report.Exports = []*eventpb.ServiceExport{{SinceUnixNs: startNS, Service: &eventpb.ServiceSet{
			Ref:   web,
			Type:  eventpb.ServiceType_CLUSTER_IP,
			Ports: []*eventpb.ServicePort{{Name: "http", Protocol: 6, Port: 80}},
		}}}
	}
	w.add(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: report}},
		eventpb.Role_ROLE_ADMIN, "leader:"+Nodes[0], Nodes[0])
}

func (w *kindsWriter) configure() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{
		ServiceIpv4Cidr: pick(w, "10.96.0.0/16", "10.96.0.0/20"),
	}}})
}

func (w *kindsWriter) configurePolicies() {
	settings := &eventpb.PolicyConfigured{CidrsMatchNodes: !w.oneIn(3)}
	if w.oneIn(2) {
		settings.CidrsAsInCilium = !settings.CidrsMatchNodes
		settings.Ingress = &eventpb.Selector{Requirements: []*eventpb.Requirement{
			{Key: policy.SourceK8s + ":" + policy.KeyNamespace, Operator: eventpb.Requirement_IN, Values: []string{pick(w, "default", "shop")}},
		}}
	}
	w.admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: settings}})
}

func (w *kindsWriter) enableCorrections() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{
		Corrections: fsm.View{}.MissingCorrections(),
	}}})
}

func (w *kindsWriter) finishUpgrade() { w.admin(upgrade.Finish(w.view(), "v2")) }

// stage appends the parts of a restore of an earlier state. It returns the event that would put them in force.
func (w *kindsWriter) stage() *eventpb.Event {
	events := pick(w, w.Views[max(1, len(w.Views)-40):]...).RestoreEvents(fmt.Sprintf("%032x", len(w.Views)), 2000)
	for _, e := range events[:len(events)-1] {
		w.restorer(e)
	}
	return events[len(events)-1]
}

func (w *kindsWriter) restorer(e *eventpb.Event) {
	w.add(e, eventpb.Role_ROLE_RESTORER, "token:rosa", Nodes[0])
}

func (w *kindsWriter) restore() { w.restorer(w.stage()) }

// restoreObjects restores all objects of an earlier state, in parts or in one event.
func (w *kindsWriter) restoreObjects() {
	source := pick(w, w.Views[max(1, len(w.Views)-40):]...)
	plan := restoreplan.NewPlan(w.view(), restoreplan.Changes(w.view(), source), restoreplan.Options{})
	for _, e := range fsm.ObjectEvents(plan.Event(fmt.Sprintf("%032x", len(w.Views)), source), pick(w, 2000, 100_000)) {
		w.restorer(e)
	}
}

// applyObjects puts some objects into a set, as an apply does with those that it finds unchanged.
func (w *kindsWriter) applyObjects() {
	var plan restoreplan.Plan
	set := pick(w, "default", "shop")
	for o := range w.view().Objects() {
		if pick(w, true, false, false) && !slices.Equal(o.Sets, []string{set}) {
			plan.Changes = append(plan.Changes, restoreplan.Change{
				From: o,
				To:   &eventpb.Object{Kind: o.Kind, Stream: o.Stream, Value: o.Value, Sets: []string{set}},
			})
		}
	}
	last := plan.Event(fmt.Sprintf("apply-%032x", len(w.Views)), w.view())
	last.Applied = &eventpb.Applied{Set: set, Commit: "0123abc"}
	for _, e := range fsm.ObjectEvents(last, pick(w, 2000, 100_000)) {
		w.restorer(e)
	}
}

func (w *kindsWriter) abandonRestore() {
	w.restorer(&eventpb.Event{Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{
		Restore: w.stage().GetSnapshotRestored().Restore, Reason: "interrupted",
	}}})
}

func (w *kindsWriter) restoreBackup() {
	at, chain := uint64(w.view().Revision()), w.view().Chain()
	w.fact(Nodes[0], &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{
		Node: Nodes[0], Revision: at, Chain: chain[:], Known: at + 2,
	}}})
}

func (w *kindsWriter) recoverCluster() {
	at := uint64(w.view().Revision())
	w.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{
		Epoch: w.view().Recovery().Epoch + 1, Node: Nodes[0], Revision: at, Known: at + pick[uint64](w, 0, 3),
	}}})
}

// setTimeBack says that the last record was one nanosecond ahead.
func (w *kindsWriter) setTimeBack() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_TimeSetBack{TimeSetBack: &eventpb.TimeSetBack{
		First: uint64(w.view().Revision()), FirstUnixNs: w.view().TimeNS(),
	}}})
}

// rotateCA takes the next step of a rotation.
func (w *kindsWriter) rotateCA() {
	last := w.view().Rotation()
	if last.InProgress() {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_CaRetired{CaRetired: &eventpb.CaRetired{Rotation: uint64(last.Began)}}})
		return
	}
	w.admin(&eventpb.Event{Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{
		OldCertificate: fmt.Append(nil, "CA ", last.Began), NewCertificate: fmt.Append(nil, "CA ", w.view().Revision()+1),
	}}})
}

func (w *kindsWriter) issue() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id:            pick(w, "t1", "t2", "t3"),
		Kind:          eventpb.CredentialKind_TOKEN,
		Role:          pick(w, eventpb.Role_ROLE_READER, eventpb.Role_ROLE_ADMIN),
		Name:          "ci",
		SecretHash:    bytes.Repeat([]byte{byte(1 + w.rand.IntN(200))}, 32),
		ExpiresUnixNs: pick(w, 0, w.view().TimeNS()+60_000_000_000),
	}}})
}

func (w *kindsWriter) revoke() {
	if c := pick(w, slices.Collect(w.view().Credentials())...); c != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: c.ID}}})
	}
}

func (w *kindsWriter) noteEvent() *eventpb.Event {
	return &eventpb.Event{
		Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: pick(w, "deploy/shop", "deploy/ops"), Json: `{"version":2}`}},
	}
}

func (w *kindsWriter) note() { w.admin(w.noteEvent()) }

// openSession opens a session, and appends a note in it.
func (w *kindsWriter) openSession() {
	const owner = "token:ci"
	w.add(&eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "ci"}}},
		eventpb.Role_ROLE_ADMIN, owner, Nodes[0])
	e := w.noteEvent()
	e.Session, e.SessionSeq = uint64(w.view().Revision()), 1
	w.add(e, eventpb.Role_ROLE_ADMIN, owner, Nodes[0])
}
