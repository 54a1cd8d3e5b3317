package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The cluster of section week. Each workload calls some others.
const (
	weekCluster    = "week"
	weekNodes      = 100
	weekNamespaces = 30
	weekWorkloads  = 300
	weekReplicas   = 10
	weekPods       = weekWorkloads * weekReplicas
	weekCalls      = 5
	weekStep       = 5 * time.Second
	nightlyPort    = 5432
)

// weekModel makes the log of a busy cluster, and the details of its first node.
type weekModel struct {
	dir  string // of the details
	rate int    // connections a second

	now         time.Time
	state       *fsm.State
	events      [][]byte
	pods        [weekPods + 1]*fsm.Endpoint // the last one is a job without traffic
	contexts    *flows.ContextTracker
	random      *rand.Rand
	file        bytes.Buffer
	writer      *flows.Writer
	fileNS      int64
	connections uint64
	err         error
}

// Fatal lets a testevent.Writer report to the model.
func (m *weekModel) Fatal(problem ...any) { m.fail(errors.New(fmt.Sprint(problem...))) }

func (m *weekModel) fail(err error) {
	if m.err == nil {
		m.err = err
	}
}

func (m *weekModel) append(role eventpb.Role, node string, e *eventpb.Event) {
	e.TimeUnixNs = m.now.UnixNano()
	record, result := testevent.Writer{T: m, Cluster: weekCluster, State: m.state}.Try(role, node, e)
	if result.Outcome != log.OutcomeApplied {
		m.Fatal(result)
	}
	m.events = append(m.events, record.Event)
}

// replacePod deletes a pod if it exists, and starts another one with a new name.
func (m *weekModel) replacePod(i int) {
	const letters = "bcdfghjklmnpqrstvwxz"
	node, workload := genhistory.Node(i%weekNodes), i/weekReplicas
	if old := m.pods[i]; old != nil {
		deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: old.Ref.Namespace, Name: old.Ref.Name}, Incarnation: 1}
		m.append(eventpb.Role_ROLE_NODE, node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
	}
	ref := fsm.EndpointRef{Namespace: fmt.Sprint("team-", workload%weekNamespaces), Name: fmt.Sprintf("app%d-7d4b9c6f5d-", workload)}
	for n, digits := len(m.events)*7919, 0; digits < 5; n, digits = n/len(letters), digits+1 {
		ref.Name += string(letters[n%len(letters)])
	}
	m.append(eventpb.Role_ROLE_NODE, node, testevent.Endpoint(node, ref.Name, 1, func(e *eventpb.EndpointCreated) {
		e.Ref.Namespace = ref.Namespace
		e.Labels = map[string]string{"app": fmt.Sprint("app", workload)}
		e.Addresses = [][]byte{genhistory.Address(i, weekNodes).AsSlice()}
	}))
	m.pods[i], _ = m.state.View().Endpoint(ref)
}

// setPolicy isolates a workload. Each version opens another port that nobody uses.
func (m *weekModel) setPolicy(workload int) {
	text := fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: app%[1]d, namespace: team-%d},
spec: {endpointSelector: {matchLabels: {app: app%[1]d}},
 ingress: [{fromEntities: [cluster], toPorts: [{ports: [{port: "80"}, {port: "%[3]d"}, {port: "%d"}]}]}]}}`,
		workload, workload%weekNamespaces, nightlyPort, 10_000+len(m.events)%50_000)
	policies, _, err := policy.Parse("week", []byte(text), policy.Options{Cluster: weekCluster})
	m.fail(err)
	for _, p := range policies {
		m.append(eventpb.Role_ROLE_ADMIN, genhistory.Node(0), &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}})
	}
}

// pairs returns the clients and servers of which one is on the first node.
func (m *weekModel) pairs() (all [][2]int) {
	for client := range weekPods {
		for call := range weekCalls * weekReplicas {
			server := (client/weekReplicas+1+call/weekReplicas*37)%weekWorkloads*weekReplicas + call%weekReplicas
			if client%weekNodes == 0 || server%weekNodes == 0 {
				all = append(all, [2]int{client, server})
			}
		}
	}
	return all
}

func (m *weekModel) flow(view fsm.View, pair [2]int, port uint16, count int, length time.Duration) flows.Flow {
	src, dst := m.pods[pair[0]], m.pods[pair[1]]
	f := flows.Flow{
		Key: flows.Key{
			Src: src.IPv4, SrcName: src.Ref.String(), SrcIdentity: src.Identity,
			Dst: dst.IPv4, DstName: dst.Ref.String(), DstIdentity: dst.Identity,
			Protocol: policy.ProtoTCP, Port: port, Verdict: flows.Forwarded,
		},
		Count: uint64(count), FirstRevision: view.Revision(), LastRevision: view.Revision(),
		FirstNS: m.now.UnixNano() + 1 + m.random.Int64N(int64(time.Second)),
		LastNS:  m.now.Add(length).UnixNano() - 1 - m.random.Int64N(int64(time.Second)),
	}
	if pair[1]%weekNodes == 0 {
		f.Direction, f.Row = abi.Ingress, uint64(dst.Identity)*0x9e3779b97f4a7c15
		f.Rules = []string{fmt.Sprintf("cnp/%s/%s ingress[0]", dst.Ref.Namespace, dst.Labels["app"])}
	}
	m.contexts.Describe(&f, view, src, dst)
	m.connections += f.Count
	return f
}

// record writes one block of details.
func (m *weekModel) record(pairs [][2]int, length time.Duration, nightly bool) {
	view := m.state.View()
	var block []flows.Flow
	for _, pair := range pairs {
		mean := float64(m.rate) * length.Seconds() / float64(len(pairs))
		count := int(0.5 + 2*mean*m.random.Float64())
		if count > 0 {
			block = append(block, m.flow(view, pair, 80, count, length))
		}
	}
	if nightly {
		block = append(block, m.flow(view, [2]int{weekPods - 1, 0}, nightlyPort, 1, length))
	}
	if m.file.Len() == 0 {
		m.writer, m.fileNS = flows.NewWriter(&m.file), m.now.UnixNano()
	}
	m.fail(m.writer.Write(m.now.UnixNano(), m.now.Add(length).UnixNano(), block))
	if m.file.Len() > 15<<20 {
		m.finishFile()
	}
}

func (m *weekModel) finishFile() {
	if m.file.Len() > 0 {
		m.fail(os.WriteFile(filepath.Join(m.dir, flows.FileName(m.fileNS)), m.file.Bytes(), 0o600))
		m.file.Reset()
	}
}

// live makes the time from m.now to end. Before recent, a block of details has half an hour: that gives the same
// summaries, and saves writing 20 GiB.
func (m *weekModel) live(recent, end time.Time) error {
	m.state, m.contexts = fsm.New(weekCluster), flows.NewContextTracker(genhistory.Node(0))
	m.random = rand.New(rand.NewPCG(1, 2))
	for i := range weekNodes {
		m.append(eventpb.Role_ROLE_NODE, genhistory.Node(i), testevent.Node(genhistory.Node(i)))
	}
	for i := range weekPods {
		m.replacePod(i)
	}
	for i := range weekWorkloads {
		m.setPolicy(i)
	}
	pairs := m.pairs()
	for began := m.now; m.now.Before(end) && m.err == nil; m.now = m.now.Add(weekStep) {
		age := m.now.Sub(began)
		switch {
		case age%time.Hour == time.Hour/2:
			m.setPolicy(m.random.IntN(weekWorkloads))
		case age%time.Minute == 0:
			m.replacePod(m.random.IntN(weekPods))
		case age%(2*weekStep) == 0:
			m.replacePod(weekPods)
		}
		if m.now.Equal(recent) {
			m.finishFile()
		}
		if !m.now.Before(recent) {
			m.record(pairs, weekStep, false)
		} else if age%(time.Hour/2) == 0 {
			m.record(pairs, time.Hour/2, age%(24*time.Hour) == 0)
		}
	}
	m.finishFile()
	return m.err
}
