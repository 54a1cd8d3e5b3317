package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

var agentSection = section{
	name: "agent", run: runAgent,
	figures: []figure{
		{"from the start until policy is in force, s", cell{"start to enforcing, s", "", "varve agent"}},
		{"highest memory of agent and proxy with BPF maps, MiB", cell{highestMemory, "", "varve agent"}},
		{"of the processes alone, MiB", cell{highestOfProcesses, "", "varve agent"}},
		{"`policy apply` until it is on disk and in force, ms", cell{"a policy over the API, ms until in force", "", "p50"}},
	},
}

// clusterGroup is how many events writeCluster puts into one Raft entry.
const clusterGroup = 64

// localNode is the name of the agent's node. The generated events have all other nodes.
const localNode = "bench-local"

// localEndpoints is the number of endpoints on this node. Each has a network namespace and an interface.
const localEndpoints = 110

// runAgent starts an agent with the log of a cluster: 10,000 endpoints on other nodes, 110 on this one, and
// 2,500 policies.
func runAgent(ctx context.Context, p *plan, out sink) error {
	dir := filepath.Join(p.dir, "agent")
	defer os.RemoveAll(dir)
	if err := writeCluster(ctx, filepath.Join(dir, "state")); err != nil {
		return err
	}
	pt := &path{name: "agent", label: "agent"}
	local := func(script string) error {
		return pt.shell(ctx, fmt.Sprintf("for i in $(seq %d); do n=vbench-agent-$i; %s; done", localEndpoints, script))
	}
	if err := errors.Join(pt.namespaces(ctx), local("ip netns del $n 2>/dev/null || true; ip netns add $n")); err != nil {
		return err
	}
	defer func() {
		pt.remove()
		_ = local("ip netns del $n || true")
		_ = unmount(filepath.Join(dir, "bpf"))
	}()
	if err := p.connect(ctx, dir, pt); err != nil {
		return err
	}
	const column = "10,000 remote endpoints, 110 local ones, 2,500 policies"
	for _, out := range p.eachRound(out) {
		if err := p.agentRound(ctx, dir, pt, out, column); err != nil {
			return err
		}
	}
	return nil
}

// startLocal starts the agent of localNode.
func (p *plan) startLocal(ctx context.Context, dir string, pt *path, more ...string) (*agent, error) {
	return p.startAgent(ctx, dir, pt.node(), append(more, "--node-name", localNode, "--ipv4-range", "10.200.0.0/24", "--node-ip", "192.0.2.200")...)
}

// connect adds the endpoints of this node.
func (p *plan) connect(ctx context.Context, dir string, pt *path) error {
	a, err := p.startLocal(ctx, dir, pt)
	if err != nil {
		return err
	}
	defer a.stop()
	c, err := api.New(a.socket)
	if err != nil {
		return err
	}
	defer c.Close()
	for i := range localEndpoints {
		_, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
			Namespace: fmt.Sprintf("team-%d", i%50), Name: fmt.Sprintf("local-%d", i), Netns: fmt.Sprintf("/run/netns/vbench-agent-%d", i+1),
			Labels: map[string]string{"app": fmt.Sprintf("app-%d", i%40), "tier": "web", "version": "v1"},
		}))
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) agentRound(ctx context.Context, dir string, pt *path, out sink, column string) (err error) {
	work, err := testns.NewCgroup()
	if err != nil {
		return err
	}
	end := sample(ctx, work.Path())
	defer func() {
		_, failed := end()
		err = errors.Join(err, failed, closeCgroup(work))
	}()
	var a *agent
	if err := work.Do(func() (err error) { a, err = p.startLocal(ctx, dir, pt, "--dns-proxy", "child"); return err }); err != nil {
		return err
	}
	defer a.stop()
	out.add("start to enforcing, s", column, "varve agent", a.took.Seconds())
	s, err := a.status(ctx, true)
	if err != nil {
		return err
	}
	rows := uint64(0)
	for _, t := range s.Tables {
		rows += t.Rows
	}
	for _, d := range s.Differences {
		return fmt.Errorf("kernel differs from the tables: %v", d)
	}
	out.add("rows in the kernel", column, "varve agent", float64(rows))
	if err := awaitProxy(ctx, work.Path()); err != nil {
		return err
	}
	if err := awaitIdle(ctx, work.Path()); err != nil {
		return err
	}
	seen, failed := end()
	maps, err := mapsMiB(work.Path())
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	out.add(highestMemory, column, "varve agent", seen.highestMiB+maps)
	out.add(highestOfProcesses, column, "varve agent", seen.highestMiB)
	return a.applyPolicies(ctx, out, column)
}

// applyPolicies applies policies for endpoints of this node, one after the other, each with different selectors. It
// records how long each call takes until the policy is on disk and in force. Then it deletes the policies.
func (a *agent) applyPolicies(ctx context.Context, out sink, column string) error {
	c, err := api.New(a.socket)
	if err != nil {
		return err
	}
	defer c.Close()
	var took []time.Duration
	for i := range localEndpoints {
		manifest := fmt.Sprintf(`apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: bench-%[1]d, namespace: team-%[2]d}
spec:
  endpointSelector: {matchLabels: {app: app-%[3]d}}
  ingress:
  - fromEndpoints: [{matchLabels: {app: app-%[4]d}}, {matchLabels: {k8s:io.kubernetes.pod.namespace: team-%[5]d, version: v1}}]
    toPorts: [{ports: [{port: "%[6]d", protocol: TCP}]}]
`, i, i%50, i%40, (i+7)%40, (i+3)%50, 1000+i)
		began := time.Now()
		if _, err := c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest, Source: "bench"})); err != nil {
			return err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	out.add("a policy over the API, ms until in force", column, "p50", ms(took[len(took)/2]))
	out.add("a policy over the API, ms until in force", column, "p99", ms(took[len(took)*99/100]))
	for i := range localEndpoints {
		ref := &eventpb.PolicyRef{Kind: eventpb.PolicyKind_CILIUM_NETWORK_POLICY, Namespace: fmt.Sprintf("team-%d", i%50), Name: fmt.Sprintf("bench-%d", i)}
		if _, err := c.Policies.Delete(ctx, connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: ref})); err != nil {
			return err
		}
	}
	return nil
}

// writeCluster makes a state directory whose log has the whole cluster.
func writeCluster(ctx context.Context, dir string) (err error) {
	m := genhistory.Standard(0)
	m.Events = m.Nodes + m.Namespaces + m.Endpoints + m.Policies
	id, err := cluster.LoadOrCreateIdentity(dir, m.Cluster, localNode)
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(dir, "facts"), 0o750); err != nil { // an agent takes a log without it for a copy
		return err
	}
	l, err := raftlog.Open(ctx, raftlog.Config{Dir: filepath.Join(dir, "log"), Cluster: m.Cluster, Raft: cluster.RaftConfig(id)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(ctx)) }()
	var group []*eventpb.Event
	flush := func() error {
		if len(group) == 0 {
			return nil
		}
		results, err := l.Append(ctx, group...)
		for _, r := range results {
			if r.Outcome != log.OutcomeApplied {
				return fmt.Errorf("revision %d: %s", r.Revision, r.Reason)
			}
		}
		group = group[:0]
		return err
	}
	for b, err := range m.All() {
		if err != nil {
			return err
		}
		e, err := log.Unmarshal(b)
		if err != nil {
			return err
		}
		if group = append(group, e); len(group) == clusterGroup {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}
