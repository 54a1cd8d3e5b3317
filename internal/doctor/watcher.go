//go:build linux

package doctor

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// How often a [Watcher] looks. It looks more often while there is a fault, so that a remedy shows soon.
const (
	watchInterval = 30 * time.Second
	faultInterval = 5 * time.Second
)

// Watcher runs the checks for an agent in the background, because routes and firewalls can be long.
type Watcher struct {
	Config func() Config
	last   atomic.Pointer[Report]
}

// Run looks at the machine until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		config := w.Config()
		report, pause := runChecks(config.machineChecks(ctx)), watchInterval
		w.last.Store(&report)
		if !report.OK {
			pause = faultInterval
		}
		if !timing.Sleep(ctx, timing.Paced(pause, len(config.Ranges))) {
			return
		}
	}
}

// Check is the agent's health check with the last findings. It fails only for faults that the agent's other checks
// cannot see.
func (w *Watcher) Check(context.Context) (string, error) {
	report := w.last.Load()
	if report == nil {
		return "not checked yet", nil
	}
	var faults, others []string
	for _, f := range report.Findings {
		if f.Severity == Fault && f.unnoticed {
			faults = append(faults, f.String())
		} else {
			others = append(others, f.Problem)
		}
	}
	switch {
	case len(faults) > 0:
		return "", errors.New(strings.Join(faults, "; "))
	case len(others) > 0:
		return socket.Warning + "see `varve doctor`: " + strings.Join(others, "; "), nil
	}
	return "`varve doctor` finds nothing", nil
}
