// Package component says what a part of the agent is, and runs all parts (ADR 78).
package component

import (
	"context"
	"errors"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// ErrConfig is wrapped by errors about an invalid setting. Their message names the setting.
var ErrConfig = errors.New("configuration")

// Retry is the pause before a part tries again what has failed.
const Retry = time.Second

// Component is one feature of a node. It may also have the abilities [Starter], [Preparer], [Follower], [Cleaner],
// [Repairer], [Checker], [Finisher] and [io.Closer]. A [Set] calls each ability of all parts in the order in which they were added, and
// Close in the reverse order. Close must work even if Start has failed or was never called.
type Component interface {
	// Run is called once, when the node enforces policy, and must return when ctx ends. It may return nil earlier.
	// An error ends the agent.
	Run(ctx context.Context) error
}

// Starter is a part with work that the node's start must wait for.
type Starter interface {
	// Start is called once, before any other method. An error ends the agent.
	Start(ctx context.Context) error
}

// Enforced is what a round has just written to the kernel.
type Enforced struct {
	// View also has the events of this node that still wait for the log.
	View   fsm.View
	Tables *projections.Tables
	// Interfaces has the interface number for the id of each connected endpoint.
	Interfaces map[uint32]int
}

// Preparer is a part that must act before the kernel changes.
type Preparer interface {
	// Prepare is called at the start of each round, with the View from which the round builds its tables. If the round
	// puts them in force, Follow comes next. Policy waits for Prepare, so it must limit its own time.
	Prepare(ctx context.Context, next fsm.View)
}

// Follower is a part that follows the log.
type Follower interface {
	// Follow is called in each round, never twice at once, and first before Run. Whoever waits for the revision also
	// waits for Follow, so it must be fast. Policy is in force even if it fails: a [Checker] reports that.
	Follow(ctx context.Context, now Enforced)
}

// Cleaner is a part with work after each round that nobody has to wait for.
type Cleaner interface {
	// Clean is called after Follow. After an error, the round is repeated.
	Clean() error
}

// Repairer is a part that has set up something in the kernel that others can change.
type Repairer interface {
	// Repair corrects and returns such changes. It is called at regular intervals, and when the kernel reports one.
	Repair(ctx context.Context) ([]datapath.Drift, error)
}

// Checker is a part with lines in `varve status`, which also count for /healthz and the metrics.
type Checker interface {
	// Checks is called once.
	Checks() []Check
}

// Finisher is a part with work before the process ends.
type Finisher interface {
	// Finish is called once when the agent is asked to end, while all parts still run. It is not called when they only
	// start again, or after an error. It must limit its own time.
	Finish(ctx context.Context)
}

// Check is one health check.
type Check struct {
	Name string
	// Run returns a short message if everything is good, or an error. It must end soon after its context.
	Run func(context.Context) (message string, err error)
}

// Func is a part that only runs.
type Func func(context.Context) error

// Run implements [Part].
func (f Func) Run(ctx context.Context) error { return f(ctx) }

// Task returns a part that never ends the agent, and has some checks.
func Task(run func(context.Context), checks ...Check) Component { return task{run, checks} }

// Status returns a part that has only a check.
func Status(name string, check func(context.Context) (string, error)) Component {
	return Task(func(context.Context) {}, Check{name, check})
}

type task struct {
	run    func(context.Context)
	checks []Check
}

func (t task) Run(ctx context.Context) error { t.run(ctx); return nil }
func (t task) Checks() []Check               { return t.checks }

// If returns p if on is true, and else nil, which a [Set] ignores.
func If(on bool, p Component) Component {
	if !on {
		return nil
	}
	return p
}
