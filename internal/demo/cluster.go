//go:build linux

package demo

import (
	"context"
	"fmt"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
)

// showCluster shows a cluster of five machines: how they join, how their containers connect, how the cluster
// loses its leader while a client appends events, how the address of a service fails over, and how a machine is removed.
func (s *run) showCluster(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	s.out.printf("%s  %s\n", s.out.paint(bold, "varve demo cluster"), s.out.paint(faint, "five machines, one log, and its leader gets killed"))
	c, err := NewLAN(s.self, s.dir, s.id)
	if err != nil {
		return err
	}
	s.atEnd("machines", c.Close)
	c.Settings = "bpf-lb-sock: false\n" // else the agents would connect the sockets of all processes on this host
	t := &clusterDemo{run: s, cluster: c}
	for _, step := range []func(context.Context) error{t.stepStart, t.stepJoin, t.stepEverywhere, t.stepTraffic, t.stepLeaderDies, t.stepFailover, t.stepRemove} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	s.namespaces = c.Spaces()
	return nil
}

// clusterDemo has the machines of the demo.
type clusterDemo struct {
	*run
	cluster  *LANCluster
	machines []*LANMachine
}

const machineCount = 5

func (t *clusterDemo) stepStart(ctx context.Context) error {
	t.out.section("One machine is already a cluster")
	m, err := t.machine(ctx, "m1")
	if err != nil {
		return err
	}
	s, err := t.status(ctx, m)
	if err != nil {
		return err
	}
	t.check(s.Voters == 1 && s.Leader == m.Name, "`varve agent` without settings starts a cluster with one node")
	return nil
}

// machine makes a machine and starts its agent.
func (t *clusterDemo) machine(ctx context.Context, name string, args ...string) (*LANMachine, error) {
	m, err := t.cluster.Add(name)
	if err != nil {
		return nil, err
	}
	t.machines = append(t.machines, m)
	if err := m.Start(args...); err != nil {
		return nil, err
	}
	_, err = t.ready(ctx, m)
	return m, err
}

func (t *clusterDemo) ready(ctx context.Context, m *LANMachine) (*varvev1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	return m.Ready(ctx)
}

func (t *clusterDemo) status(ctx context.Context, m *LANMachine) (*varvev1.ClusterStatusResponse, error) {
	r, err := m.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return nil, err
	}
	return r.Msg, nil
}

func (t *clusterDemo) stepJoin(ctx context.Context) error {
	t.out.section("Other machines join with one command")
	for i := 2; i <= machineCount; i++ {
		line, err := t.machines[0].Varve(ctx, "token", "create", "--voter")
		if err != nil {
			return err
		}
		t.out.printf("   %s\n   %s\n\n", t.out.paint(faint, "$ varve token create --voter"), strings.TrimSpace(line))
		words := strings.Fields(line)
		if !t.check(len(words) == 6 && words[0] == "varve", "`varve token create` prints the command for another machine") {
			return nil
		}
		began := time.Now()
		m, err := t.machine(ctx, fmt.Sprintf("m%d", i), words[2:]...)
		if err != nil {
			return err
		}
		t.check(true, "%s joined, and policy is in force there, after %s", m.Name, ms(time.Since(began)))
	}
	began := time.Now()
	s, err := t.await(ctx, func(s *varvev1.ClusterStatusResponse) bool { return s.Voters == 3 && len(s.Problems) == 0 })
	if err != nil {
		return err
	}
	t.check(true, "%s later three nodes vote, so one of them may fail", ms(time.Since(began)))
	t.showNodes(s)
	return t.checkConverged(ctx)
}

// await waits until well returns true for the cluster's status.
func (t *clusterDemo) await(ctx context.Context, well func(*varvev1.ClusterStatusResponse) bool) (*varvev1.ClusterStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		for _, m := range t.running() {
			if s, err := t.status(ctx, m); err == nil && !s.Partial && well(s) {
				return s, nil
			}
		}
		select {
		case <-ctx.Done():
			s, err := t.status(context.WithoutCancel(ctx), t.running()[0])
			return nil, fmt.Errorf("the cluster has not reached the expected state after %s: %v, %w", startLimit, s, err)
		case <-tick.C:
		}
	}
}

// running returns the machines whose agent runs.
func (t *clusterDemo) running() (all []*LANMachine) {
	for _, m := range t.machines {
		select {
		case <-m.Agent.Ended:
		default:
			all = append(all, m)
		}
	}
	return all
}

func (t *clusterDemo) showNodes(s *varvev1.ClusterStatusResponse) {
	var rows [][]string
	for _, n := range s.Nodes {
		rows = append(rows, []string{n.Name, n.Role, n.Address, strings.Join(n.EndpointCidrs, " ")})
	}
	t.out.printf("\n")
	t.out.table([]string{"NODE", "ROLE", "ADDRESS", "ADDRESSES FOR CONTAINERS"}, rows)
	t.out.printf("\n")
}

// checkConverged checks that all machines have the same log and the same state.
func (t *clusterDemo) checkConverged(ctx context.Context) error {
	var first *varvev1.StatusResponse
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for {
		equal := true
		first = nil
		for _, m := range t.running() {
			s, err := m.Ready(ctx)
			if err != nil {
				return err
			}
			if first == nil {
				first = s
			}
			equal = equal && s.Revision == first.Revision && string(s.Chain) == string(first.Chain) && string(s.StateDigest) == string(first.StateDigest)
		}
		if equal {
			t.check(true, "all %d have the same log (revision %d, chain %s) and the same state (%s)", len(t.running()), first.Revision, short(first.Chain), short(first.StateDigest))
			return nil
		}
		if ctx.Err() != nil {
			t.check(false, "all machines have the same log and state")
			return nil
		}
	}
}

func (t *clusterDemo) stepEverywhere(ctx context.Context) error {
	t.out.section("Every machine accepts commands")
	for _, m := range t.machines {
		if _, err := m.Varve(ctx, "namespace", "apply", "team-"+m.Name, "--labels", "by="+m.Name); err != nil {
			return err
		}
	}
	last := t.machines[len(t.machines)-1]
	r, err := last.Client.Namespaces.List(ctx, connect.NewRequest(&varvev1.ListNamespacesRequest{}))
	if err != nil {
		return err
	}
	t.check(len(r.Msg.Namespaces) >= machineCount, "%s immediately knows what was applied on the other machines", last.Name)
	return t.checkConverged(ctx)
}

// writer appends one event after another, and counts the acknowledged ones.
type writer struct {
	acknowledged atomic.Int64
	longest      atomic.Int64 // the longest time of an append, in nanoseconds
	stop         context.CancelFunc
	ended        chan struct{}
	err          error // why the writer ended; valid after ended is closed
}

// waitAcked waits until want appends are acknowledged.
func (w *writer) waitAcked(ctx context.Context, want int64) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for w.acknowledged.Load() < want {
		select {
		case <-w.ended:
			return w.err
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
	return nil
}

const streamOfWriter = "demo/count"

func (t *clusterDemo) write(ctx context.Context, socket string) (*writer, error) {
	c, err := api.New(socket)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	w := &writer{stop: stop, ended: make(chan struct{})}
	count := func() error {
		for n := int64(1); ctx.Err() == nil; n++ {
			began := time.Now()
			r, err := c.Log.Append(context.WithoutCancel(ctx), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{
				Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: streamOfWriter, Json: fmt.Sprint(n)}},
			}}}))
			if err != nil {
				return err
			}
			if r.Msg.Results[0].Revision == 0 {
				return fmt.Errorf("append %d: %s", n, r.Msg.Results[0].Reason)
			}
			w.longest.Store(max(w.longest.Load(), int64(time.Since(began))))
			w.acknowledged.Store(n)
		}
		return nil
	}
	go func() {
		defer close(w.ended)
		defer c.Close()
		w.err = count()
	}()
	return w, nil
}

func (t *clusterDemo) stepLeaderDies(ctx context.Context) error {
	t.out.section("The leader is killed while a client appends events")
	s, err := t.await(ctx, func(s *varvev1.ClusterStatusResponse) bool { return s.Leader != "" })
	if err != nil {
		return err
	}
	leader, other := t.find(s.Leader)
	w, err := t.write(ctx, other.Socket())
	if err != nil {
		return err
	}
	if err := w.waitAcked(ctx, 100); err != nil {
		return err
	}
	leader.Agent.Kill()
	if err := w.waitAcked(ctx, w.acknowledged.Load()+100); err != nil {
		return err
	}
	now, err := t.await(ctx, func(s *varvev1.ClusterStatusResponse) bool { return s.Leader != "" && s.Leader != leader.Name })
	if err != nil {
		return err
	}
	t.check(true, "%s was killed with SIGKILL; %s leads now, and the longest append took %s", leader.Name, now.Leader, ms(time.Duration(w.longest.Load())))
	w.stop()
	if <-w.ended; w.err != nil {
		return w.err
	}
	if err := leader.Restart(); err != nil {
		return err
	}
	if _, err := t.ready(ctx, leader); err != nil {
		return err
	}
	t.check(true, "%s was started again; it needs no token for that", leader.Name)
	if err := t.checkConverged(ctx); err != nil {
		return err
	}
	return t.checkAppended(ctx, leader, w.acknowledged.Load())
}

// find returns the machine with this name, and any other one.
func (t *clusterDemo) find(name string) (m, other *LANMachine) {
	for _, x := range t.machines {
		if x.Name == name {
			m = x
		} else {
			other = x
		}
	}
	return m, other
}

// checkAppended checks that the log has all acknowledged events, each once and in order.
func (t *clusterDemo) checkAppended(ctx context.Context, m *LANMachine, acknowledged int64) error {
	stream, err := m.Client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"note/" + streamOfWriter}}}))
	if err != nil {
		return err
	}
	defer stream.Close()
	n, inOrder := int64(0), true
	for stream.Receive() {
		n++
		inOrder = inOrder && stream.Msg().Event.GetNote().GetJson() == fmt.Sprint(n)
	}
	t.check(inOrder && n >= acknowledged, "the log has all %d acknowledged events, each once and in order", acknowledged)
	return stream.Err()
}

func (t *clusterDemo) stepRemove(ctx context.Context) error {
	t.out.section("A machine is removed")
	s, err := t.await(ctx, func(s *varvev1.ClusterStatusResponse) bool { return s.Leader != "" })
	if err != nil {
		return err
	}
	gone, _ := t.find(s.Leader)
	for _, n := range s.Nodes {
		if n.Role == "worker" {
			gone, _ = t.find(n.Name)
		}
	}
	_, asked := t.find(gone.Name)
	if _, err := asked.Varve(ctx, "node", "remove", gone.Name); err != nil {
		return err
	}
	if _, err := t.await(ctx, func(s *varvev1.ClusterStatusResponse) bool { return len(s.Nodes) == machineCount-1 }); err != nil {
		return err
	}
	_, err = gone.Varve(ctx, "namespace", "apply", "too-late")
	t.check(err != nil, "%s is removed: from now on it refuses commands", gone.Name)
	gone.Agent.Stop()
	return t.checkConverged(ctx)
}
