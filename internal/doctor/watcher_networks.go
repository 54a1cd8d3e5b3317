//go:build linux

package doctor

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/doctor/othernet"
	"github.com/varve-net/varve/internal/x/timing"
)

// besideInterval is how often a [NetworkWatcher] looks while the machine has another network.
const besideInterval = 10 * time.Second

// NetworkWatcher repeats the check [CheckOtherNetworks] for an agent in the background.
type NetworkWatcher struct {
	Config func() Config
	last   atomic.Pointer[networkReport]
}

type networkReport struct {
	text string
	err  error
}

// Run looks at the machine until ctx ends.
func (w *NetworkWatcher) Run(ctx context.Context) {
	var surveyor othernet.Surveyor
	for {
		looking, cancel := context.WithTimeout(ctx, watchInterval) // the orchestrator may not answer
		config := w.Config()
		found, beside, unseen := config.otherNetworks(looking, &surveyor)
		cancel()
		pause := watchInterval
		if len(found)+len(beside) > 0 {
			pause = besideInterval
		}
		if unseen != nil {
			beside = append(beside, fmt.Sprintf("not seen: %s", strings.ReplaceAll(unseen.Error(), "\n", "; ")))
		}
		if len(beside) == 0 {
			beside = []string{"nothing of flannel, Calico or Cilium acts on packets"}
		}
		w.last.Store(&networkReport{strings.Join(beside, "; "), errorOf(found)})
		if !timing.Sleep(ctx, timing.Paced(pause, len(config.Ranges))) {
			return
		}
	}
}

// Check is the agent's health check with the last result.
func (w *NetworkWatcher) Check(context.Context) (string, error) {
	report := w.last.Load()
	if report == nil {
		return "not checked yet", nil
	}
	return report.text, report.err
}
