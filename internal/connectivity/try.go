package connectivity

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// outcome is what a connection did.
type outcome struct {
	state  State
	reason string // unless the state is OK
}

type outcomes map[connection]outcome

func (o outcomes) with(more outcomes) outcomes {
	all := outcomes{}
	maps.Copy(all, o)
	maps.Copy(all, more)
	return all
}

// expectation is what connections should do.
type expectation bool

const (
	mustWork     expectation = false
	mustBeDenied expectation = true
)

// patienceFactor gives the time that a new Service or policy may take to act, in connect timeouts.
const patienceFactor = 10

func (r *run) request(want expectation, probes ...Probe) ProbeRequest {
	return ProbeRequest{Probes: probes, Denied: want == mustBeDenied, Timeout: r.ConnectTimeout, Patience: patienceFactor * r.ConnectTimeout}
}

// try tries all connections at once, with one process in each client's pod.
func (r *run) try(ctx context.Context, connections []connection, want expectation) outcomes {
	byClient := map[*pod][]connection{}
	for _, c := range connections {
		byClient[c.from] = append(byClient[c.from], c)
	}
	all := outcomes{}
	var mu sync.Mutex
	var running sync.WaitGroup
	for from, own := range byClient {
		request := r.request(want)
		for _, c := range own {
			request.Probes = append(request.Probes, c.Probe)
		}
		running.Go(func() {
			found, err := r.probeFrom(ctx, from, request)
			mu.Lock()
			defer mu.Unlock()
			for i, c := range own {
				switch {
				case err != nil:
					all[c] = outcome{Skipped, err.Error()}
				case found[i].Problem != "":
					all[c] = outcome{Failed, found[i].Problem}
				default:
					all[c] = outcome{state: OK}
				}
			}
		})
	}
	running.Wait()
	return all
}

func (r *run) probeFrom(ctx context.Context, from *pod, request ProbeRequest) ([]ProbeOutcome, error) {
	if from == nil {
		return r.ProbeHere(ctx, request), nil
	}
	text, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	answer, err := r.exec(ctx, kubernetes.Pod{Namespace: r.namespace, Name: from.name, Container: testContainer},
		"connectivity", "probe", string(text))
	if err != nil {
		return nil, err
	}
	var found []ProbeOutcome
	err = json.Unmarshal(answer, &found)
	if err != nil || len(found) != len(request.Probes) {
		return nil, fmt.Errorf("pod %s answers %.80q; give --image with this release of varve", from.name, answer)
	}
	return found, nil
}

// exec runs varve in a pod, and returns its output. The answer "no", and one with gaps, are no errors.
func (r *run) exec(ctx context.Context, in kubernetes.Pod, args ...string) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	code, err := r.Cluster.Exec(ctx, in, args, strings.NewReader(""), &stdout, &stderr)
	if err != nil {
		return nil, fmt.Errorf("exec in pod %s: %w", in.Name, err)
	}
	answered := slices.Contains([]int{finding.ExitWell, finding.ExitBroken, finding.ExitUndecided}, code)
	if !answered || stdout.Len() == 0 {
		return nil, fmt.Errorf("pod %s: exit code %d: %s", in.Name, code, strings.TrimSpace(stderr.String()))
	}
	return stdout.Bytes(), nil
}

// conclude reports each check. It explains failures now, before the next stage changes the answer.
func (r *run) conclude(ctx context.Context, checks []check, found outcomes) {
	results := make([]Result, len(checks))
	var running sync.WaitGroup
	for i, c := range checks {
		var failed []connection
		results[i], failed = c.result(found)
		if len(failed) > 0 {
			running.Go(func() { results[i].Details = r.explain(ctx, failed[0]) })
		}
	}
	running.Wait()
	for _, result := range results {
		r.report(ctx, result)
	}
}

// result returns the line of a check, and its failed connections.
func (c check) result(found outcomes) (result Result, failed []connection) {
	gaps, worked := slices.Clone(c.gaps), 0
	for _, one := range c.connections {
		switch found[one].state {
		case OK:
			worked++
		case Failed:
			failed = append(failed, one)
		default:
			gaps = append(gaps, found[one].reason)
		}
	}
	result = Result{Name: c.name, State: OK, Message: fmt.Sprintf("%s (%s)", c.claim, phrase.Count(worked, "probe"))}
	switch {
	case len(failed) > 0:
		result.State = Failed
		result.Message = fmt.Sprintf("%s: %s (%d of %d fail)", failed[0], found[failed[0]].reason, len(failed), len(c.connections))
	case len(gaps) > 0 && worked > 0:
		result.State, result.Message = Skipped, fmt.Sprintf("%s (the other %d of %d pass)", gaps[0], worked, worked+len(gaps))
	case len(gaps) > 0:
		result.State, result.Message = Skipped, gaps[0]
	case worked == 0:
		result.State, result.Message = NotApplicable, strings.Join(c.exempt[:min(len(c.exempt), 1)], "")
	case len(c.exempt) > 0:
		result.Message += "; " + c.exempt[0]
	}
	return result, failed
}

func (c connection) String() string {
	from, to := "this machine", c.To
	if c.from != nil {
		from = c.from.String()
	}
	switch {
	case c.Kind == DNS:
		to = "the DNS Service"
	case c.to != nil:
		to = fmt.Sprintf("%s at %s/%s", c.to, c.To, c.Kind)
	}
	return from + " -> " + to
}

func (p *pod) String() string { return p.name + " on " + p.node.Name }
