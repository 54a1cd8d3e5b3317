package genhistory

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Cluster is the name of the cluster in the histories of [EveryKind].
const Cluster = "east"

// The names and addresses in the histories of [EveryKind]. They are few, so that events often concern the same
// connection. Not all of them exist at each revision.
var (
	Nodes      = []string{"n1", "n2", "n3"}
	Pods       = []string{"shop/web-1", "shop/web-2", "shop/api-1", "shop/db-1", "ops/tool-1", "ops/dns-1"}
	RemotePods = []string{"west/shop/web-1", "west/shop/api-1"}
	Services   = []string{"shop/web", "shop/api", "shop/legacy", "default/kubernetes"}
	Names      = []string{"api.example.com.", "cdn.example.net."}
	// Outside are addresses of clients, of machines in groups, and of listed backends.
	Outside = []string{"198.51.100.7", "198.51.100.8", "198.51.100.200"}
	// NameAddresses are the addresses in the generated DNS responses.
	NameAddresses = []string{"198.18.0.1", "198.18.0.2", "198.18.0.3"}
	// Ports are the TCP ports of pods, services and policies. The i-th service has node port 30080+i, if it has one.
	Ports = []int{80, 443, 8080}
)

// History is a log with the state after each of its records.
type History struct {
	// Records[i] has revision i+1.
	Records []log.Record
	// Views[r] is the state at revision r, from 0 on.
	Views []fsm.View
}

// EveryKind returns the history of a small cluster in which every kind of event is applied. It has at least the given
// number of records. It may have some hundreds more, until every kind has come. The events have different authors, and
// a few are rejected. The history changes when an event kind is added, so tests must not rely on single events.
func EveryKind(seed uint64, records int) (*History, error) {
	w := &kindsWriter{
		rand:    rand.New(rand.NewPCG(seed, 1)),
		state:   fsm.New(Cluster),
		missing: log.Kinds(),
	}
	w.Views = []fsm.View{w.state.View()}
	w.found()
	for round := 0; w.err == nil && (len(w.Records) < records || len(w.missing) > 0); round++ {
		if round > records+100 {
			return nil, fmt.Errorf("no event of these kinds was applied: %v; add a step for each to kindsWriter.steps", w.missing)
		}
		steps := w.steps()
		w.rand.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
		for _, step := range steps {
			if len(w.Records) < records || len(w.missing) > 0 {
				step()
			}
		}
	}
	return &w.History, w.err
}

// kindsWriter makes one history.
type kindsWriter struct {
	History
	rand    *rand.Rand
	state   *fsm.State
	missing []log.Kind // not applied yet
	err     error      // the first one
}

// found creates a cluster in which there is something to break.
func (w *kindsWriter) found() {
	for i := range Nodes {
		w.join(i)
	}
	w.setNamespace()
	for i := range Pods {
		w.createPod(i)
	}
	w.setEdge(eventpb.EdgeKind_ADDRESS_POOL)
	w.setEdge(eventpb.EdgeKind_L2_POLICY)
	for i := range Services {
		w.setService(i)
	}
	w.connect()
	w.reportRemote()
}

// steps returns the steps of one round. Those that create are more than those that delete.
func (w *kindsWriter) steps() []func() {
	return slices.Concat(
		slices.Repeat([]func(){w.setPolicy}, 10),
		slices.Repeat([]func(){
			func() { w.createPod(w.rand.IntN(len(Pods))) },
			func() { w.setService(w.rand.IntN(len(Services))) },
			func() { w.setEdge(eventpb.EdgeKind(1 + w.rand.IntN(len(eventpb.EdgeKind_name)-1))) },
		}, 6),
		slices.Repeat([]func(){
			w.deletePolicy, w.updatePod, w.changeBackends, w.checkBackends, w.moveAddress, w.assessNode, w.changeNames, w.reportRemote,
		}, 3),
		slices.Repeat([]func(){
			w.setNamespace, w.labelNode, w.setWorkload, w.changeGroup, w.connect, w.setCIDRGroup, w.issue,
			func() { w.join(w.rand.IntN(len(Nodes))) },
			func() { w.join(len(Nodes) - 1) }, // it is the one that leaves
		}, 2),
		[]func(){
			w.deleteNamespace, w.deletePod, w.deleteWorkload, w.updateNode, w.leave, w.addRange,
			w.deleteService, w.deleteBackends, w.deleteEdge, w.export, w.unexport, w.setAssertion, w.deleteAssertion,
			w.observeName, w.collectName, w.disconnect, w.checkRemote, w.forgetGroup,
			w.encrypt, w.rotateKeys, w.configure, w.configurePolicies, w.enableCorrections, w.revoke,
			w.restore, w.restoreObjects, w.applyObjects, w.abandonRestore, w.restoreBackup, w.recoverCluster, w.openSession, w.note, w.setTimeBack,
			w.rotateCA, w.finishUpgrade,
		},
	)
}

func (w *kindsWriter) view() fsm.View { return w.Views[len(w.Views)-1] }

// oneIn is true once in n calls.
func (w *kindsWriter) oneIn(n int) bool { return w.rand.IntN(n) == 0 }

// pick returns one of the values, or the zero value if there is none.
func pick[T any](w *kindsWriter, from ...T) (v T) {
	if len(from) == 0 {
		return v
	}
	return from[w.rand.IntN(len(from))]
}

func ip(text string) []byte { return netip.MustParseAddr(text).AsSlice() }

// admin appends an event by one of several people.
func (w *kindsWriter) admin(e *eventpb.Event) {
	w.add(e, eventpb.Role_ROLE_ADMIN, "token:"+pick(w, "anna", "ben", "chen", "dara"), Nodes[0])
}

// fact appends an event that a node states, with the next number of its journal.
func (w *kindsWriter) fact(node string, e *eventpb.Event) {
	e.JournalSeq = 1
	if n, ok := w.view().Node(node); ok {
		e.JournalSeq += n.JournalSeq
		if kind, _ := log.KindOf(e); kind.IsDNSFact() {
			e.JournalSeq = n.DNSSeq + 1
		}
	}
	w.add(e, eventpb.Role_ROLE_NODE, "node:"+node, node)
}

// add appends an event. The state may reject it.
func (w *kindsWriter) add(e *eventpb.Event, role eventpb.Role, actor, node string) {
	if w.err != nil {
		return
	}
	e.Actor = &eventpb.Actor{Role: role, Name: actor}
	e.Origin = &eventpb.Origin{Cluster: Cluster, Node: node}
	e.TimeUnixNs = startNS + int64(len(w.Records))*1_000_000_000
	if e.GetTimeSetBack() != nil {
		e.TimeUnixNs = w.view().TimeNS() - 1
	}
	if role != eventpb.Role_ROLE_NODE && e.Session == 0 {
		e.RequestId = fmt.Sprint("request-", len(w.Views))
	}
	w.err = w.apply(e)
	if w.err != nil {
		w.err = fmt.Errorf("revision %d: %w", len(w.Views), w.err)
	}
}

func (w *kindsWriter) apply(e *eventpb.Event) error {
	kind, err := log.KindOf(e)
	if err != nil {
		return err
	}
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		return err
	}
	b, err := log.Marshal(e)
	if err != nil {
		return err
	}
	record, _, err := w.state.Apply(b)
	if err != nil || record.Revision == 0 {
		return err
	}
	w.Records, w.Views = append(w.Records, record), append(w.Views, w.state.View())
	if record.Outcome == log.OutcomeApplied {
		w.missing = slices.DeleteFunc(w.missing, func(k log.Kind) bool { return k == kind })
	}
	return nil
}

// failed records an error, and reports whether there is one.
func (w *kindsWriter) failed(err error) bool {
	if w.err == nil {
		w.err = err
	}
	return err != nil
}
