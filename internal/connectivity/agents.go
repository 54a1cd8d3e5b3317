package connectivity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/phrase"
)

// agentsAtOnce is how many agents are asked for their status at the same time.
const agentsAtOnce = 32

// ask runs a command in the pod of a node's agent. Its own binary understands it, whatever its release.
func (r *run) ask(ctx context.Context, node string, args ...string) ([]byte, error) {
	if node == "" {
		return nil, errors.New("no agent of varve runs")
	}
	return r.exec(ctx, kubernetes.Pod{Namespace: r.Home, Name: r.agents[node].Name, Container: agentContainer}, args...)
}

func (r *run) askForJSON(ctx context.Context, node string, answer proto.Message, args ...string) error {
	text, err := r.ask(ctx, node, append(args, "--output=json")...)
	if err != nil {
		return err
	}
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, answer)
}

// nearestAgent returns the node of the first pod that has a running agent, or else any such node, or "". A pod may be nil.
func (r *run) nearestAgent(pods ...*pod) string {
	var nodes []string
	for _, p := range pods {
		if p != nil {
			nodes = append(nodes, p.node.Name)
		}
	}
	for _, node := range slices.Concat(nodes, slices.Sorted(maps.Keys(r.agents))) {
		if r.agentRuns(node) {
			return node
		}
	}
	return ""
}

// checkAgents runs `varve status` on all nodes, or on those of the test if the user has chosen them.
func (r *run) checkAgents(ctx context.Context) Result {
	nodes := slices.Sorted(maps.Keys(r.agents))
	if len(r.Nodes) > 0 || r.NodeSelector != "" {
		nodes = slices.DeleteFunc(r.nodeNames(), func(node string) bool { return !r.hasAgent(node) })
	}
	if len(nodes) == 0 {
		return Result{Name: agentsCheck, State: Skipped, Message: noAgent(r.nodes[0].Name)}
	}
	problems := make([][]string, len(nodes))
	var asking errgroup.Group
	asking.SetLimit(agentsAtOnce)
	for i, node := range nodes {
		asking.Go(func() error {
			problems[i] = r.problemsOf(ctx, node)
			return nil
		})
	}
	_ = asking.Wait() // no function returns an error
	result := Result{Name: agentsCheck, State: OK, Message: "`varve status` passes on " + phrase.Count(len(nodes), "node")}
	var failing []string
	for i, node := range nodes {
		for _, problem := range problems[i] {
			result.Details = append(result.Details, node+": "+problem)
		}
		if len(problems[i]) > 0 {
			failing = append(failing, node)
		}
	}
	if len(failing) > 0 {
		result.State, result.Message = Failed, "`varve status` does not pass on "+phrase.List(failing, 5)
	}
	return result
}

func (r *run) problemsOf(ctx context.Context, node string) (problems []string) {
	var status varvev1.StatusResponse
	if err := r.askForJSON(ctx, node, &status, "status", "--wait="+r.ConnectTimeout.String()); err != nil {
		return []string{err.Error()}
	}
	for _, c := range status.Checks {
		if !c.Ok {
			problems = append(problems, c.Name+": "+c.Message)
		}
	}
	return problems
}

// nodesThatAdopt returns the nodes on which another CNI has connected the test's pods.
func (r *run) nodesThatAdopt(ctx context.Context) (map[string]bool, error) {
	var list varvev1.ListEndpointsResponse
	if err := r.askForJSON(ctx, r.nearestAgent(r.pods...), &list, "endpoint", "list", "--namespace="+r.namespace); err != nil {
		return nil, fmt.Errorf("it is not known whether varve is chained: %w", err)
	}
	nodes := map[string]bool{}
	for _, e := range list.Endpoints {
		nodes[e.Node] = nodes[e.Node] || e.Adopted
	}
	return nodes, nil
}

// explain returns the question to `audit why` about a connection, and the lines of its answer.
func (r *run) explain(ctx context.Context, c connection) []string {
	to, protocol := c.To, "tcp"
	if c.Kind == UDP || c.Kind == DNS {
		protocol = "udp"
	}
	if c.Kind == DNS {
		to = cmp.Or(to, net.JoinHostPort(r.dns.Spec.ClusterIP, "53"))
	}
	host, port, err := net.SplitHostPort(to)
	if err != nil {
		return []string{err.Error()}
	}
	from := "reserved:world"
	if c.from != nil {
		from = r.namespace + "/" + c.from.name
	} else if len(r.admitted) > 0 {
		from = r.admitted[max(slices.IndexFunc(r.admitted, sameFamily(parseAddresses(host)[0])), 0)].String()
	}
	question := []string{"audit", "why", "--from", from, "--to", host, "--port", port + "/" + protocol}
	answer, err := r.ask(ctx, r.nearestAgent(c.from, c.to), question...)
	if err != nil {
		return []string{"`varve audit why` gives no answer: " + err.Error()}
	}
	return slices.Concat([]string{"$ varve " + strings.Join(question, " ")}, strings.Split(strings.TrimSpace(string(answer)), "\n"))
}
