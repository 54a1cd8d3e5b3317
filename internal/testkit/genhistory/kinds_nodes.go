package genhistory

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// This file has the steps of EveryKind for nodes, pods and DNS responses.

func nodeAddress(i int) []byte { return []byte{192, 0, 2, byte(i + 1)} }

func nodeCIDRs(i int) []string {
	return []string{fmt.Sprintf("10.244.%d.0/24", i+1), fmt.Sprintf("fd00:10:244:%d::/64", i+1)}
}

func (w *kindsWriter) join(i int) {
	joined := &eventpb.NodeJoined{
		Name:            Nodes[i],
		Addresses:       [][]byte{nodeAddress(i)},
		TunnelAddresses: [][]byte{nodeAddress(i)},
		EndpointCidrs:   nodeCIDRs(i),
		KubeApiserver:   i == 0,
		Zone:            pick(w, "a", "b"),
		Labels:          map[string]string{"role": pick(w, "edge", "worker")},
		EnablePolicy:    pick(w, "", "", "", "", "", "", "", "", "always", "never"),
	}
	joined.LbMode = []string{"dsr", "", "hybrid", "none"}[(i+len(joined.Labels["role"])+int(joined.Zone[0]))%4]
	joined.Settings = []string{"enable-ipv4-masquerade=" + fmt.Sprint(joined.Zone == "a")}
	if w.oneIn(2) {
		joined.Corrections = fsm.View{}.MissingCorrections()
		joined.Vocabulary = upgrade.Vocabulary()
	}
	w.fact(Nodes[i], &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
}

func (w *kindsWriter) updateNode() {
	i := w.rand.IntN(len(Nodes))
	w.fact(Nodes[i], &eventpb.Event{Payload: &eventpb.Event_NodeUpdated{NodeUpdated: &eventpb.NodeUpdated{
		Name:            Nodes[i],
		Addresses:       [][]byte{nodeAddress(i), nodeAddress(i + 10)}[:1+w.rand.IntN(2)],
		EndpointCidrs:   nodeCIDRs(i),
		KubeApiserver:   w.oneIn(2),
		PolicyAuditMode: w.oneIn(6),
	}}})
}

// leave removes the last node, with its pods.
func (w *kindsWriter) leave() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: Nodes[len(Nodes)-1]}}})
}

func (w *kindsWriter) labelNode() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{
		Name:   pick(w, Nodes...),
		Labels: pick(w, map[string]string{"role": "edge"}, map[string]string{"role": "worker"}, nil),
	}}})
}

func (w *kindsWriter) addRange() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{
		Name:         pick(w, Nodes...),
		EndpointCidr: fmt.Sprintf("10.244.%d.0/24", 100+w.rand.IntN(100)),
	}}})
}

func (w *kindsWriter) encrypt() {
	node := pick(w, Nodes...)
	key := &eventpb.EncryptionKey{Id: 1, Check: bytes.Repeat([]byte{1}, 8), Nonce: bytes.Repeat([]byte{byte(len(w.Views))}, 16)}
	said := &eventpb.NodeEncrypted{Name: node, Ready: uint64(w.view().Revision()), Keys: []*eventpb.EncryptionKey{key}}
	if len(w.Views)%2 == 0 {
		key.PublicKey, key.Certificates, key.Signature = key.Nonce, []byte("certificate"), []byte("signature")
		said.Scope = &eventpb.EncryptionScope{
			Nodes:      true,
			Exempt:     []*eventpb.ExemptPort{{Port: 4747}, {Port: 53, Udp: true}},
			Distrusted: Nodes[:1],
		}
	}
	w.fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: said}})
}

func (w *kindsWriter) rotateKeys() {
	w.admin(&eventpb.Event{Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{Now: w.oneIn(2)}}})
}

func podRef(r fsm.EndpointRef) *eventpb.EndpointRef {
	return &eventpb.EndpointRef{Namespace: r.Namespace, Name: r.Name}
}

// podLabels returns labels for a pod. Usually its app is the first part of its name.
func (w *kindsWriter) podLabels(name string) map[string]string {
	app, _, _ := strings.Cut(name, "-")
	if w.oneIn(5) {
		app = pick(w, apps...)
	}
	return map[string]string{"app": app, "version": pick(w, "v1", "v2")}
}

func (w *kindsWriter) namedPorts() []*eventpb.NamedPort {
	return []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: pick[uint32](w, 80, 80, 8080)}}
}

// createPod creates or replaces a pod. Sometimes it gets another node, or an address that other pods have had.
func (w *kindsWriter) createPod(i int) {
	ref, node, host := fsm.ParseEndpointRef(Pods[i]), i%len(Nodes), 10+i
	if e, ok := w.view().Endpoint(ref); ok {
		node = slices.Index(Nodes, e.Node)
	} else if n, ok := w.view().Node(Nodes[node]); !ok || n.Left {
		node = 0
	}
	if len(w.Views) > 20 && w.oneIn(4) {
		host = 99
	}
	w.fact(Nodes[node], &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
		Ref:         podRef(ref),
		Incarnation: uint64(len(w.Views)),
		Node:        Nodes[node],
		Labels:      w.podLabels(ref.Name),
		Addresses:   [][]byte{{10, 244, byte(node + 1), byte(host)}, ip(fmt.Sprintf("fd00:10:244:%d::%d", node+1, host))},
		Mac:         []byte{2, 0, 0, 0, 0, byte(i)},
		NamedPorts:  w.namedPorts(),
		WorkloadUid: pick(w, "", "uid-"+ref.Name),
		HostPorts:   w.hostPorts(),
	}}})
}

// HostPort is the port that some pods have on their node. It leads to port 80.
const HostPort = 8000

// hostPorts lets pods compete for a port. It draws no number, so that it changes no other event of a seed.
func (w *kindsWriter) hostPorts() []*eventpb.HostPort {
	if len(w.Views)%3 == 0 {
		return nil
	}
	return []*eventpb.HostPort{{Protocol: 6, Port: HostPort, ContainerPort: 80}}
}

// withPod calls do with a pod that exists, if there is one.
func (w *kindsWriter) withPod(do func(*fsm.Endpoint)) {
	if e := pick(w, slices.Collect(w.view().Endpoints())...); e != nil {
		do(e)
	}
}

func (w *kindsWriter) updatePod() {
	w.withPod(func(e *fsm.Endpoint) {
		w.fact(e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{
			Ref:             podRef(e.Ref),
			Incarnation:     e.Incarnation,
			Labels:          w.podLabels(e.Ref.Name),
			NamedPorts:      w.namedPorts(),
			PolicyAuditMode: w.oneIn(8),
			NoInterface:     w.oneIn(8),
		}}})
	})
}

func (w *kindsWriter) deletePod() {
	w.withPod(func(e *fsm.Endpoint) {
		w.fact(e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
			Ref: podRef(e.Ref), Incarnation: e.Incarnation,
		}}})
	})
}

func (w *kindsWriter) setWorkload() {
	ref := fsm.ParseEndpointRef(pick(w, Pods...))
	w.admin(&eventpb.Event{
		Epoch: w.view().Epoch() + pick[uint64](w, 0, 1),
		Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{
			Ref:        podRef(ref),
			Uid:        pick(w, "uid-", "uid-", "uid-", "later-") + ref.Name,
			Labels:     w.podLabels(ref.Name),
			NamedPorts: w.namedPorts(),
			Node:       pick(w, "", "", pick(w, Nodes...)),
		}},
	})
}

func (w *kindsWriter) deleteWorkload() {
	if x := pick(w, slices.Collect(w.view().Workloads())...); x != nil {
		w.admin(&eventpb.Event{
			Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{Ref: podRef(x.Ref), Uid: x.UID}},
		})
	}
}

// withName calls do with an address that a pod has got for a name, if there is one.
func (w *kindsWriter) withName(do func(e *fsm.Endpoint, name string, address []byte)) {
	if n := pick(w, slices.Collect(w.view().Names())...); n != nil {
		e, _ := w.view().Endpoint(n.Endpoint)
		do(e, n.Name, pick(w, n.Addresses...).Addr.AsSlice())
	}
}

func (w *kindsWriter) changeNames() {
	change := func(e *fsm.Endpoint, n *eventpb.DnsName) {
		w.fact(e.Node, &eventpb.Event{Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{
			Node:      e.Node,
			Endpoints: []*eventpb.DnsNames{{Ref: podRef(e.Ref), Incarnation: e.Incarnation, Names: []*eventpb.DnsName{n}}},
		}}})
	}
	if w.oneIn(3) {
		w.withName(func(e *fsm.Endpoint, name string, address []byte) {
			change(e, &eventpb.DnsName{Name: name, Closed: [][]byte{address}})
		})
	}
	w.withPod(func(e *fsm.Endpoint) {
		change(e, &eventpb.DnsName{Name: pick(w, Names...), Opened: [][]byte{ip(pick(w, NameAddresses...))}})
	})
}

func (w *kindsWriter) observeName() {
	w.withPod(func(e *fsm.Endpoint) {
		w.fact(e.Node, &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{
			Node:        e.Node,
			Ref:         podRef(e.Ref),
			Incarnation: e.Incarnation,
			Name:        pick(w, Names...),
			Addresses:   []*eventpb.DnsAddress{{Address: ip(pick(w, NameAddresses...)), ExpiresUnixNs: w.view().TimeNS() + 40_000_000_000}},
		}}})
	})
}

func (w *kindsWriter) collectName() {
	w.withName(func(e *fsm.Endpoint, name string, address []byte) {
		w.fact(e.Node, &eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: &eventpb.DnsCollected{
			Node: e.Node, Ref: podRef(e.Ref), Incarnation: e.Incarnation, Name: name, Addresses: [][]byte{address},
		}}})
	})
}
