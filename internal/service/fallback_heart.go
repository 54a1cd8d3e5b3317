package service

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/timing"
)

// listenEvery is twice the time between two heartbeats of the follower.
const listenEvery = 10 * time.Second

var errNoFollower = errors.New(
	"no voter copies Kubernetes into the log, so new policies and Services wait: see `varve status` on the voters",
)

// heart notices that nobody follows the orchestrator. The log itself may be well then, and only looks quiet.
type heart struct {
	mu     sync.Mutex
	beat   string
	heard  bool   // the last call has returned beat
	failed bool   // the last call has failed
	still  bool   // two calls in a row have returned the same
	epoch  uint64 // of the follower, at the last answer
}

func (h *heart) listen(ctx context.Context, source orchestrator.BackendSource, view func() fsm.View) {
	for range timing.Every(ctx, listenEvery) {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		beat, err := source.Heartbeat(call)
		cancel()
		h.hear(beat, err, view().Epoch())
	}
}

// hear takes the result of a call. An outage of the orchestrator stops the heartbeat too, so it proves nothing.
func (h *heart) hear(beat string, err error, epoch uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil {
		h.still = beat == h.beat && (h.heard || h.still)
		h.beat = beat
		h.epoch = epoch
	}
	h.heard = err == nil
	h.failed = err != nil
}

// stopped returns an error while there is no follower. An event of a new one ends that, too.
func (h *heart) stopped(view fsm.View) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.still && view.Epoch() == h.epoch {
		return errNoFollower
	}
	return nil
}

// unheard reports whether the orchestrator does not answer.
func (h *heart) unheard() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failed
}
