package mesh

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	storm    = flag.Duration("storm", 5*time.Second, "for how long clusters lose each other")
	clusters = flag.Int("clusters", 3, "how many there are: 2 or 3")
	nodes    = flag.Int("nodes", 1, "how many nodes each of them has")
	pace     = flag.Duration("pace", 10*time.Millisecond, "how long clients pause between their connections; backends change half as often")
)

// side is one of the clusters in this test.
type side struct {
	*testcluster.Machine
	all              []*testcluster.Machine
	client, stranger *testcluster.Container
	web, service     netip.Addr
	// calm is not 0 while all connections to the service must succeed, because all nodes know which clusters
	// are silent. Each calm time has another number, so that connections that began earlier can be ignored.
	calm atomic.Uint64
}

func (s *side) setCalm(is bool) {
	if (s.calm.Load()%2 == 1) != is {
		s.calm.Add(1)
	}
}

func (s *side) each(do func(*testcluster.Machine) error) (err error) {
	for _, m := range s.all {
		err = errors.Join(err, do(m))
	}
	return err
}

// cut is a failure of a cluster.
type cut struct {
	what  string
	hangs bool // nobody in the cluster answers
	begin func(s *side, others []*side) error
	end   func(*side) error
}

// cuts are the failures after which a cluster and the others cannot reach each other.
var cuts = []cut{
	{"is cut off from", false, func(s *side, others []*side) error {
		return errors.Join(s.lose(testcluster.In, others), s.lose(testcluster.Out, others))
	}, loseNone},
	{"is not heard by", false, func(s *side, others []*side) error { return s.lose(testcluster.Out, others) }, loseNone},
	{"does not hear", false, func(s *side, others []*side) error { return s.lose(testcluster.In, others) }, loseNone},
	{"hangs, to", true, func(s *side, _ []*side) error {
		return s.each(func(m *testcluster.Machine) error { return m.Pause(true) })
	},
		func(s *side) error { return s.each(func(m *testcluster.Machine) error { return m.Pause(false) }) }},
}

func (s *side) lose(way testcluster.Way, others []*side) error {
	var all []*testcluster.Machine
	for _, other := range others {
		all = append(all, other.all...)
	}
	return s.each(func(m *testcluster.Machine) error { return m.Lose(way, all...) })
}

func loseNone(s *side) error { return s.each((*testcluster.Machine).LoseNone) }

// churn changes each cluster again and again: a backend of a service becomes ready or not ready.
const churn = 100

func (s *side) change(ctx context.Context, part, n int) {
	list := &eventpb.BackendsChanged{Ref: &eventpb.BackendsRef{Namespace: "default", Name: "many-1"}, Service: "many"}
	if n == 0 {
		list.Ports = &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}}
	}
	list.Changed = []*eventpb.Backend{{Address: []byte{10, byte(part), 250, byte(n % churn)}, Ready: n/churn%2 == 0, Serving: true}}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	// Without a leader this fails. The next change makes up for it.
	_, _ = s.all[n%len(s.all)].Client.Log.Append(ctx, connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}}}}))
}

// settled waits until all nodes of a cluster have the newest revision of any node in force.
func (w *meshClusters) settled(s *side) {
	w.Helper()
	head := uint64(0)
	for _, m := range s.all {
		w.Eventually("an answer of "+m.Name, func(ctx context.Context) error {
			r, err := m.Status(ctx)
			if err == nil {
				head = max(head, r.Revision)
			}
			return err
		})
	}
	for _, m := range s.all {
		w.Eventually(fmt.Sprintf("revision %d in force at %s", head, m.Name), func(ctx context.Context) error {
			r, err := m.Status(ctx)
			if err == nil && r.AppliedRevision < head {
				err = fmt.Errorf("it is at %d", r.AppliedRevision)
			}
			return err
		})
	}
}

// seen returns the recent flows of a container, from all nodes, and which clusters were silent for which.
func seen(ctx context.Context, sides []*side, from netip.Addr) (all string) {
	for _, s := range sides {
		out, err := s.Varve(ctx, "log", "tail", "--kind", "cluster-checked", "-o", "json")
		all += fmt.Sprintf("%s: %v\n%s", s.Name, err, out)
		for _, m := range s.all {
			out, err := m.Varve(ctx, "observe", "--from-ip", from.String(), "--since", "15s", "--last", "10", "-o", "wide")
			all += fmt.Sprintf("%s: %v\n%s", m.Name, err, out)
		}
	}
	return all
}

// newsOf appends events on some nodes of a cluster, and waits until the other clusters have them.
func (w *meshClusters) newsOf(s *side, nodes []*testcluster.Machine, others []*side) {
	w.Helper()
	var revision uint64
	w.Eventually("an append to "+s.Name, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		r, err := nodes[0].Client.Log.Append(ctx, connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "test/news", Json: "1"}}}}}))
		if err == nil {
			revision = r.Msg.Results[0].Revision
		}
		return err
	})
	for _, other := range others {
		w.Eventually(fmt.Sprintf("revision %d of %s at %s", revision, s.Name, other.Name), func(ctx context.Context) error {
			r, err := other.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
			if err != nil {
				return err
			}
			for _, x := range r.Msg.Clusters {
				if x.Name == s.Name && x.Revision >= revision {
					return nil
				}
			}
			return fmt.Errorf("the status is %v", r.Msg)
		})
	}
}

// Three clusters lose their connections at random, while their containers continue. Denied containers must
// never get through, including new ones. The service must answer when the silent cluster has been detected.
// At the end, each cluster must have the correct objects of the others.
func TestClustersLoseEachOther(t *testing.T) {
	t.Parallel()
	seed := testseed.Get(t)
	rnd := rand.New(rand.NewPCG(seed, 1))
	w := newMeshClusters(t)
	names := []string{"west", "east", "north"}[:*clusters]
	sides := make([]*side, len(names))
	for i, name := range names {
		s := &side{Machine: w.found(name, 8+i)}
		s.all = []*testcluster.Machine{s.Machine}
		for n := range *nodes - 1 {
			s.all = append(s.all, w.join(s.Machine, fmt.Sprintf("%s%d", name, n+2)))
		}
		if *nodes > 1 {
			w.voters(s)
		}
		w.Apply(s.Machine, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web}, spec: {endpointSelector: {matchLabels: {app: web}},
			ingress: [{fromEntities: [world]}, {fromEndpoints: [{matchLabels: {app: client}, matchExpressions: [{key: io.cilium.k8s.policy.cluster, operator: In, values: [default, west, east, north]}]}]}]}}`)
		for service, selector := range map[string]string{"web": "selector: {app: web}, ", "many": ""} {
			w.Apply(s.Machine, "service", fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, annotations: {service.cilium.io/global: "true"}}, spec: {%sports: [{port: 80}]}}`, service, selector))
		}
		at := func(i int) *testcluster.Machine { return s.all[i%len(s.all)] }
		s.web, s.client, s.stranger = w.run(at(0), "web", "web").IPv4, w.run(at(1), "client", "client"), w.run(at(2), "stranger", "stranger")
		s.service = w.serviceAddress(s.Machine, "web")
		sides[i] = s
	}
	for i, s := range sides {
		for j, other := range sides {
			if j < i {
				w.connect(s.Machine, other.Machine)
			}
		}
	}
	for _, s := range sides {
		for _, other := range sides {
			w.Eventually("containers of all clusters", func(context.Context) error { return reaches(s.client, other.web) })
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	var served, denied atomic.Uint64
	// refused tries to connect from a container until stop is called. It must never get through.
	refused := func(who *testcluster.Container, name string) (stop func()) {
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan struct{})
		running.Go(func() {
			defer close(ended)
			for ctx.Err() == nil {
				for _, s := range sides {
					if who.ExchangeTCP(netip.AddrPortFrom(s.web, 80), silence) == nil {
						t.Errorf("%s got through to web in %s", name, s.Name)
					}
					denied.Add(1)
				}
			}
		})
		return func() { cancel(); <-ended }
	}
	for i, s := range sides {
		refused(s.stranger, "the stranger in "+s.Name)
		running.Go(func() {
			for ctx.Err() == nil {
				began := s.calm.Load()
				err := s.client.ExchangeTCP(netip.AddrPortFrom(s.service, 80), 10*time.Second)
				if err != nil && began%2 == 1 && s.calm.Load() == began {
					t.Errorf("%s the service in %s got a connection nowhere: %v\n%s", time.Now().Format(time.StampMilli), s.Name, err, seen(t.Context(), sides, s.client.IPv4))
				}
				served.Add(1)
				<-time.After(*pace)
			}
		})
		running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				s.change(ctx, 8+i, n)
				<-time.After(2 * *pace)
			}
		})
	}
	serve := func() {
		for enough := served.Load() + uint64(10*len(sides)); served.Load() < enough; {
			<-time.After(time.Millisecond)
		}
	}
	var removals []func() // of new containers, so that a long storm does not run out of addresses
	newcomers, order := 0, slices.Clone(sides)
	for end := time.Now().Add(*storm); ; {
		rnd.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		victim, others := order[0], order[1:]
		if *nodes > 2 && rnd.IntN(5) == 0 {
			// A node that has lost contact with its own cluster must not send the cluster's objects to
			// others.
			alone := rnd.IntN(*nodes)
			rest := slices.Concat(victim.all[:alone], victim.all[alone+1:])
			t.Logf("%s %s is cut off from its own cluster", time.Now().Format(time.StampMilli), victim.all[alone].Name)
			victim.setCalm(false)
			w.Must(victim.all[alone].Lose(testcluster.In, rest...), victim.all[alone].Lose(testcluster.Out, rest...))
			w.newsOf(victim, rest, others)
			w.Must(victim.all[alone].LoseNone())
		} else if *nodes > 1 && rnd.IntN(4) == 0 {
			// When the leader's agent or all agents are dead, everything in the kernel must stay in force.
			dead := victim.all
			if rnd.IntN(4) > 0 {
				dead = dead[rnd.IntN(len(dead)):][:1]
			}
			t.Logf("%s %s loses %d agents, the first at %s", time.Now().Format(time.StampMilli), victim.Name, len(dead), dead[0].Name)
			for _, m := range dead {
				m.Agent.Kill()
			}
			serve()
			for _, m := range dead {
				w.Must(m.Restart())
			}
		} else {
			cut := cuts[rnd.IntN(len(cuts))]
			if !cut.hangs {
				others = others[rnd.IntN(len(others)):]
			}
			t.Logf("%s %s %s %d others, the first is %s", time.Now().Format(time.StampMilli), victim.Name, cut.what, len(others), others[0].Name)
			concerned := slices.Clone(others)
			if !cut.hangs {
				concerned = append(concerned, victim)
			}
			victim.setCalm(false)
			for _, s := range concerned {
				s.setCalm(false)
			}
			w.Must(cut.begin(victim, others))
			for _, s := range others {
				w.state(s.Machine, victim.Name, "silent")
				if !cut.hangs {
					w.state(victim.Machine, s.Name, "silent")
				}
			}
			for _, s := range concerned {
				w.settled(s)
				s.setCalm(s != victim)
			}
			if !cut.hangs {
				// The other clusters do not know this container yet when its first packet arrives.
				newcomers++
				name := fmt.Sprintf("new%d", newcomers)
				m := victim.all[rnd.IntN(*nodes)]
				stop := refused(w.run(m, name, "stranger"), name+" in "+victim.Name)
				removals = append(removals, func() { stop(); w.Ready(m); w.Varve(m, "endpoint", "delete", name) })
			}
			serve()
			w.Must(cut.end(victim))
		}
		if last := time.Now().After(end) || t.Failed(); last || rnd.IntN(2) == 0 {
			for _, s := range sides {
				for _, other := range sides {
					if s != other {
						w.state(s.Machine, other.Name, "well")
					}
				}
			}
			if last {
				break
			}
			for _, s := range sides {
				w.settled(s)
				s.setCalm(true)
			}
			for ; len(removals) > 3; removals = removals[1:] {
				removals[0]()
			}
		}
	}
	cancel()
	running.Wait()
	t.Logf("%d connections to the service, %d that were refused", served.Load(), denied.Load())
	w.Eventually("clusters that know of each other what there is", func(ctx context.Context) error {
		views := map[string]fsm.View{}
		for _, s := range sides {
			view, err := fold(ctx, s.Machine)
			if err != nil {
				return err
			}
			views[s.Name] = view
		}
		for name, view := range views {
			for other, theirs := range views {
				if other == name {
					continue
				}
				if own, known := facts(theirs, ""), facts(view, other); !maps.Equal(own, known) {
					return fmt.Errorf("%s knows of %s\n%v\nwhich has\n%v", name, other, known, own)
				}
			}
		}
		return nil
	})
	for _, s := range sides {
		w.Eventually("nodes with one state, which is in force", func(ctx context.Context) error {
			var first *varvev1.StatusResponse
			for _, m := range s.all {
				r, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{Verify: true}))
				if err != nil {
					return err
				}
				if first == nil {
					first = r.Msg
				}
				if !bytes.Equal(first.StateDigest, r.Msg.StateDigest) || len(r.Msg.Differences) > 0 {
					return fmt.Errorf("%s at revision %d, %s at %d; %v", s.Name, first.Revision, m.Name, r.Msg.Revision, r.Msg.Differences)
				}
			}
			return nil
		})
	}
}

// voters waits until the nodes of a cluster have their roles, because an agent starts again when it gets another one.
func (w *meshClusters) voters(s *side) {
	w.Helper()
	want := min(3, (len(s.all)-1)|1) // an odd number
	w.Eventually(fmt.Sprintf("%d voters of %s", want, s.Name), func(ctx context.Context) error {
		r, err := s.ClusterStatus(ctx)
		if err == nil && (int(r.Voters) != want || len(r.Problems) > 0) {
			err = fmt.Errorf("%d voters, problems %q", r.Voters, r.Problems)
		}
		return err
	})
	for _, m := range s.all {
		w.Ready(m)
	}
}

func (w *meshClusters) join(to *testcluster.Machine, name string) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine(name)
	w.Start(m, append(w.Invitation(to), "--clustermesh-staleness", staleness.String(), "--bpf-lb-sock=false")...)
	return m
}

// fold computes the state from a machine's log.
func fold(ctx context.Context, m *testcluster.Machine) (fsm.View, error) {
	s := fsm.New("default")
	stream, err := m.Client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{}))
	if err != nil {
		return fsm.View{}, err
	}
	defer stream.Close()
	for stream.Receive() {
		b, err := log.Marshal(stream.Msg().Event)
		if err == nil {
			_, _, err = s.Apply(b)
		}
		if err != nil {
			return fsm.View{}, err
		}
	}
	return s.View(), stream.Err()
}

// facts returns the endpoints of a cluster and its backends of global services, without the cluster's name.
// An empty name means the machine's own cluster.
func facts(v fsm.View, cluster string) map[string]string {
	out := map[string]string{}
	plain := func(name string) string { return strings.TrimPrefix(name, cluster+"/") }
	for e := range v.AllEndpoints() {
		if e.Cluster() != cluster {
			continue
		}
		var labels []string
		if id, ok := v.Identity(e.Identity); ok {
			for _, l := range id.Labels {
				if l.Key != "io.cilium.k8s.policy.cluster" {
					labels = append(labels, l.String())
				}
			}
		}
		out["endpoint "+plain(e.Ref.String())] = fmt.Sprint(e.IPv4, e.IPv6, plain(e.Node), labels)
	}
	for l := range v.BackendLists() {
		if l.Cluster() == cluster {
			for b := range v.BackendsIn(l.Ref) {
				out["backend "+l.Service+" "+b.Addr.String()] = fmt.Sprint(b.Usable(), plain(b.Node), l.Ports)
			}
		}
	}
	return out
}
