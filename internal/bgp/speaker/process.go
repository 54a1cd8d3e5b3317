package speaker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
)

// tick is how often the speaker saves changes, and looks whether the node still needs it.
const tick = time.Second

// leavingDelay is how long a speaker in a pod that ends waits for the agent to say that the node shuts down.
const leavingDelay = 3 * time.Second

// ErrRestart is wrapped by the error of a speaker that has ended for a graceful restart, and must be started again.
var ErrRestart = errors.New("restart")

var errDismissed = errors.New("the node has no BGP")

// Config has the settings of the process.
type Config struct {
	Folder speakerlink.Folder
	// Pod says that the speaker is a container. It then waits while the node has no BGP, and takes the end of ctx for
	// the start of a graceful restart, unless [speakerlink.Folder.Leaving].
	Pod    bool
	Logger *slog.Logger
}

// Run speaks until ctx ends or the node has no BGP any more. Then it withdraws all routes.
func Run(ctx context.Context, c Config) error {
	for {
		if c.Folder.Wanted() {
			if err := serve(ctx, c); err != nil {
				return err
			}
		}
		if !c.Pod || !timing.Sleep(ctx, tick) {
			return nil
		}
	}
}

// process serialises the calls of a speaker.
type process struct {
	Config
	end     context.CancelCauseFunc
	program string // the path of its program

	mu      sync.Mutex
	speaker speaker
	beatAt  time.Time
	expiry  *time.Timer // of lingering routes
	unsaved bool
	stopped bool
}

func serve(ctx context.Context, c Config) error {
	lock, err := durable.Lock(string(c.Folder))
	if err != nil {
		return fmt.Errorf("another speaker may use %s: %w", c.Folder, err)
	}
	defer lock.Close()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	p := &process{Config: c, end: end, speaker: speaker{logger: c.Logger, instances: map[string]*instance{}}}
	p.program, err = os.Executable()
	if err != nil {
		return err
	}
	listener, err := listen(c.Folder.Socket())
	if err != nil {
		return err
	}
	if earlier, err := load(c.Folder); err != nil {
		c.Logger.Warn("the saved routes cannot be read; waiting for the agent", "error", err)
	} else if earlier != nil {
		p.speaker.past = earlier.Past
		p.speaker.update(ctx, earlier.Update, true)
	}
	server := &http.Server{Handler: p.handler(), ReadHeaderTimeout: time.Minute}
	go func() { end(server.Serve(listener)) }()
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { p.followVoters(ctx) })
	for timing.Sleep(ctx, tick) {
		p.upkeep()
		p.mu.Lock()
		p.speaker.watchPeers(context.WithoutCancel(ctx))
		p.mu.Unlock()
	}
	why := context.Cause(ctx)
	restart := errors.Is(why, ErrRestart)
	err = p.stop(c.Folder.Wanted() && (restart || (c.Pod && !nodeLeaves(c.Folder))))
	answered, cancel := context.WithTimeout(context.WithoutCancel(ctx), tick)
	defer cancel()
	if restart {
		err = errors.Join(err, why)
	}
	if server.Shutdown(answered) != nil {
		return errors.Join(err, server.Close())
	}
	return err
}

// nodeLeaves reports whether the agent says in time that the node shuts down, or a cleanup begins.
func nodeLeaves(f speakerlink.Folder) bool {
	ctx, cancel := context.WithTimeout(context.Background(), leavingDelay)
	defer cancel()
	for range timing.Every(ctx, leavingDelay/100) {
		if f.Leaving() || !f.Wanted() {
			return true
		}
	}
	return false
}

// listen opens a socket that only its owner can use.
func listen(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func (p *process) upkeep() {
	if !p.Folder.Wanted() {
		p.end(errDismissed)
		return
	}
	if _, err := os.Stat(p.Folder.Socket()); err != nil { // no agent could reach this process again
		p.end(fmt.Errorf("%w: %w", ErrRestart, err))
		return
	}
	p.mu.Lock()
	var state saved
	if p.unsaved {
		state, p.unsaved = p.speaker.whole(), false
	}
	p.mu.Unlock()
	if !state.Update.Whole {
		return
	}
	if err := save(p.Folder, state); err != nil {
		// A speaker that starts again must not announce older routes.
		p.Logger.Error("the routes could not be saved; after a crash the speaker needs the agent",
			"error", errors.Join(err, os.Remove(p.Folder.Saved())))
	}
}

// stop closes all sessions, for a graceful restart or for good.
func (p *process) stop(restart bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	p.Logger.Info("closing all sessions", "graceful_restart", restart)
	for name := range p.speaker.instances {
		p.speaker.stopInstance(name, restart)
	}
	if restart {
		return save(p.Folder, p.speaker.whole())
	}
	return p.Folder.Clear()
}

func (p *process) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(speakerlink.PathStatus, handle(p, func(ctx context.Context, _ any) (speakerlink.Status, error) {
		return p.speaker.status(ctx)
	}))
	mux.Handle(speakerlink.PathSent, handle(p, func(ctx context.Context, _ any) ([]speakerlink.Key, error) { return p.speaker.sent(ctx) }))
	mux.Handle(speakerlink.PathBeat, handle(p, p.beat))
	mux.Handle(speakerlink.PathUpgrade, handle(p, p.upgrade))
	mux.Handle(speakerlink.PathUpdate, handle(p, func(ctx context.Context, u speakerlink.Update) (speakerlink.Status, error) {
		p.unsaved = p.speaker.update(ctx, u, false) || p.unsaved
		p.speaker.updated = p.speaker.updated || u.Whole
		p.expire(ctx)
		return p.speaker.status(ctx)
	}))
	return mux
}

// upgrade implements [speakerlink.Client.Upgrade].
func (p *process) upgrade(_ context.Context, program string) (bool, error) {
	running, err := os.Stat("/proc/self/exe")
	if err != nil {
		return false, err
	}
	installed, err := os.Stat(cmp.Or(program, p.program))
	if err != nil || os.SameFile(running, installed) {
		return false, nil // without a program to take its place, the speaker goes on
	}
	p.end(fmt.Errorf("%w: the program was replaced", ErrRestart))
	return true, nil
}

// handle makes a handler of a call. A call that has begun goes on if the agent ends.
func handle[In, Out any](p *process, call func(context.Context, In) (Out, error)) http.HandlerFunc {
	locked := func(ctx context.Context, in In) (out Out, err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.stopped {
			return out, errors.New("the speaker is ending")
		}
		return call(context.WithoutCancel(ctx), in)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		var out Out
		err := json.NewDecoder(r.Body).Decode(&in)
		if err == nil {
			out, err = locked(r.Context(), in)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(out) // fails only if the agent has gone
	}
}
