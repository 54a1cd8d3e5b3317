// Package connectivity tests the network of a Kubernetes cluster with real pods and packets.
//
// Each of two nodes gets three pods. All connections are tried first without policies, which is also the control for
// the second stage. In that stage, two policies leave only one path open:
//
//	client --allowed--> server <--denied by ingress-- stranger
//	   '-------------denied by egress--------------------^
package connectivity

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kubernetes"
)

// Cluster is the API server, with the rights of the user. It must be safe for concurrent use.
type Cluster interface {
	Call(ctx context.Context, method, path string, body, answer any) error
	Exec(ctx context.Context, pod kubernetes.Pod, args []string, stdin io.Reader, stdout, stderr io.Writer) (int, error)
}

var _ Cluster = (*kubernetes.Kubectl)(nil)

// Test has the settings of a test.
type Test struct {
	Cluster Cluster
	// Home is the namespace of varve's pods.
	Home string
	// NamespacePrefix begins the name of the namespace that the test makes.
	NamespacePrefix string
	// Image replaces that of the agents in the test's pods, if it is not empty.
	Image string
	// Nodes names the nodes. Without names, the test chooses among those that the label selector NodeSelector matches.
	Nodes        []string
	NodeSelector string
	SingleNode   bool
	// ExternalTarget is HOST:PORT of a TCP server outside the cluster. Empty means the API server.
	ExternalTarget string
	// Filter chooses the checks.
	Filter Filter
	// ConnectTimeout is how long a connection may take to answer, and Timeout how long the test may take before it cleans up.
	ConnectTimeout, Timeout time.Duration
	// ProbeHere tries connections from this machine. It is [RunProbe].
	ProbeHere func(context.Context, ProbeRequest) []ProbeOutcome

	// Began is called before the test makes anything, Report for each finished check, and Warn for a problem that changes no result.
	Began  func(namespace string, nodes []string)
	Report func(Result)
	Warn   func(string)
}

// State is how a check has ended.
type State string

// The states of a check.
const (
	OK     State = "ok"
	Failed State = "failed"
	// Skipped means that the check could not run, or only in part.
	Skipped State = "skipped"
	// NotApplicable means that the cluster, as it is set up, does not promise what the check tests.
	NotApplicable State = "n/a"
)

// Result is the line of a check.
type Result struct {
	Name    string `json:"name"`
	State   State  `json:"state"`
	Message string `json:"message"`
	// Details explain a failure, for example with the answer of `audit why`.
	Details []string `json:"details,omitempty"`
}

// ErrTimeout is returned if the test has taken longer than [Test.Timeout].
var ErrTimeout = errors.New("--timeout: the test has not finished in this time; give a longer one")

// run is one run of a test.
type run struct {
	Test
	survey
	lab
}

// Run runs the test. An error means that it could not finish; a failed check is only reported. Run removes
// what it has made, also after ctx has ended.
func (t Test) Run(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, t.Timeout, ErrTimeout)
	defer cancel()
	r := &run{Test: t, lab: newLab(t.NamespacePrefix)}
	defer func() { err = errors.Join(err, r.removeLab(ctx)) }()
	err = r.stages(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (r *run) stages(ctx context.Context) error {
	if err := r.takeSurvey(ctx); err != nil {
		return err
	}
	r.Began(r.namespace, r.nodeNames())
	if err := r.makeLab(ctx); err != nil {
		return err
	}
	started, err := r.awaitPods(ctx)
	if err != nil {
		return err
	}
	r.report(ctx, started)
	if started.State == OK {
		if err := r.tryConnections(ctx); err != nil {
			return err
		}
	}
	// Some checks of an agent act only while there are pods and Services.
	if r.Filter.Has(agentsCheck) {
		r.report(ctx, r.checkAgents(ctx))
	}
	return nil
}

func (r *run) tryConnections(ctx context.Context) error {
	open, guarded := r.chosen(r.openChecks()), r.chosen(r.policyChecks())
	var ofPods, ofThisMachine outcomes
	var denials []check
	if len(guarded) > 0 || r.Filter.HasAny(policyExternalCheck) {
		denials = r.denialChecks()
	}
	var running sync.WaitGroup
	running.Go(func() { ofPods = r.try(ctx, connectionsOf(open, guarded, denials), mustWork) })
	if r.Filter.HasAny(externalCheck) || r.Filter.HasAny(policyExternalCheck) {
		client := r.findExternalClient(ctx)
		externalOpen, externalGuarded := r.externalChecks(ctx, client)
		ofThisMachine = r.try(ctx, connectionsOf(externalOpen), mustWork)
		running.Wait()
		open, guarded = slices.Concat(open, r.chosen(externalOpen)), slices.Concat(guarded, r.chosen(externalGuarded))
		r.admitted = client.addresses()
	}
	running.Wait()
	controls := ofPods.with(ofThisMachine)
	r.conclude(ctx, open, controls)
	if len(guarded) == 0 {
		return nil
	}
	return r.tryPolicies(ctx, guarded, denials, controls)
}

// report passes a result on, unless an interruption may have caused it.
func (r *run) report(ctx context.Context, result Result) {
	if ctx.Err() == nil {
		r.Report(result)
	}
}
