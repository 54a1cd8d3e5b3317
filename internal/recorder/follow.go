// Package recorder has the parts that only a recorder has: its node in the log, and the follower of its cluster (ADR 137).
package recorder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// stateFile has a state.
const stateFile = "recorder.json"

const (
	// saveEvery is how often the state is written. After a crash, time spans are longer by that.
	saveEvery = 10 * time.Second
	// retryPause is the time between two attempts to reach the cluster.
	retryPause = 2 * time.Second
)

// state is what the log does not have, since it repeats.
type state struct {
	// Cluster is the result of [orchestrator.Recorder.ClusterID].
	Cluster string `json:"cluster"`
	// Seen is a time up to which the log has all changes.
	Seen time.Time `json:"seen"`
}

// Follower is the part that copies the cluster into the log.
type Follower struct {
	Source   orchestrator.Recorder
	StateDir string
	Logger   *slog.Logger
	orchestrator.RecordConfig

	name string // follows the word cluster

	mu      sync.Mutex
	state   state
	contact error // why the cluster has not answered since the start
	saved   error
}

// Load reads the state. A new recorder must reach its cluster, so that a wrong kubeconfig is an error.
func (f *Follower) Load(ctx context.Context) error {
	text, err := os.ReadFile(filepath.Join(f.StateDir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		f.state.Cluster, err = f.Source.ClusterID(ctx)
		return err
	}
	if err != nil || json.Unmarshal(text, &f.state) != nil {
		f.Logger.Warn("a file of the state directory is damaged; the time spans of changes begin with the last event", "file", stateFile)
		f.state = state{}
	}
	return nil
}

// Run implements [component.Component]. It fails if the kubeconfig leads to another cluster than before.
func (f *Follower) Run(ctx context.Context) error {
	if err := f.identify(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	config := f.RecordConfig
	config.Seen, _ = f.Current() // the error says only that the log is not current yet
	var running sync.WaitGroup
	running.Go(func() { f.Source.Record(ctx, config) })
	for range timing.Every(ctx, saveEvery) {
		f.save()
	}
	f.save()
	running.Wait()
	return nil
}

// Resume must be called before Run. Without a stored time, that of the last copied event counts.
func (f *Follower) Resume(ctx context.Context, l log.Reader) error {
	const most = 4096
	view := f.Log.View()
	if !f.state.Seen.IsZero() || view.Epoch() == 0 {
		return nil
	}
	first := max(l.First(), view.Revision()-min(view.Revision(), most))
	f.state.Seen = time.Unix(0, recorded.BeforeTheLog)
	if first > view.Revision() {
		return nil
	}
	return l.Read(ctx, first, view.Revision(), func(r log.Record) error {
		e, err := log.Unmarshal(r.Event)
		if e.GetEpoch() != 0 {
			f.state.Seen = time.Unix(0, r.TimeNS)
		}
		return err
	})
}

// Host lets the source use a log.
func (f *Follower) Host(l log.Reader, configure func(context.Context, bool) func()) {
	note := func(ctx context.Context, at log.Revision) (text string) {
		if at == 0 || at < l.First() {
			return ""
		}
		_ = l.Read(ctx, at, at, func(r log.Record) error { // the caller writes a lost note again
			e, err := log.Unmarshal(r.Event)
			text = e.GetNote().GetJson()
			return err
		})
		return text
	}
	f.Source.Use(orchestrator.Host{Note: note, Configure: configure})
	f.name = " at " + f.Source.Name()
	f.Logger.Info("following a cluster", "cluster", f.Source.Name())
}

func (f *Follower) identify(ctx context.Context) error {
	for range timing.Every(ctx, retryPause) {
		id, err := f.Source.ClusterID(ctx)
		f.mu.Lock()
		known := f.state.Cluster
		f.contact = err
		if err == nil && known == "" {
			f.state.Cluster = id
		}
		f.mu.Unlock()
		if err == nil && known != "" && id != known {
			return fmt.Errorf("%w: state-dir: %s has the log of another cluster; give another --state-dir, or that cluster's --kube-context",
				component.ErrConfig, f.StateDir)
		}
		if err == nil {
			break
		}
	}
	return nil
}

// Current returns a time up to which the log has all changes, and why that is not the present.
func (f *Follower) Current() (time.Time, error) {
	seen, err := f.Source.Seen()
	f.mu.Lock()
	defer f.mu.Unlock()
	if seen.After(f.state.Seen) {
		f.state.Seen = seen
	}
	if f.contact != nil {
		err = f.contact
	}
	return f.state.Seen, err
}

func (f *Follower) save() {
	_, _ = f.Current() // it updates the state
	f.mu.Lock()
	now := f.state
	f.mu.Unlock()
	err := durable.Replace(filepath.Join(f.StateDir, stateFile), 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(now) })
	f.mu.Lock()
	defer f.mu.Unlock()
	f.saved = err
}

// AwaitCurrent returns when the log has caught up with the cluster, or ctx has ended. Only with patient does it wait for rights.
func (f *Follower) AwaitCurrent(ctx context.Context, patient bool) {
	for range timing.Every(ctx, 20*time.Millisecond) {
		if _, err := f.Current(); err == nil || (!patient && errors.Is(err, orchestrator.ErrForbidden)) {
			return
		}
	}
}

// Stale is NotInForce for the server. It returns a sentence if the log may lack changes from before a time.
func (f *Follower) Stale(_ *verdict.Answer, askedNS int64) string {
	seen, err := f.Current()
	switch {
	case err == nil || (!seen.IsZero() && askedNS <= seen.UnixNano()):
		return ""
	case seen.IsZero():
		return fmt.Sprintf("The recorder does not have the whole cluster yet: %v.", err)
	}
	return fmt.Sprintf("The recorder may lack changes since %s: %v.", seen.UTC().Format(time.RFC3339), err)
}

// Checks implements [component.Checker].
func (f *Follower) Checks() []component.Check {
	cni := func(context.Context) (string, error) {
		d, err := f.Source.CNIProfile()
		return d.String(), errors.Join(err, checkEnforcement(&d, f.Log.View()))
	}
	return []component.Check{{Name: "cni", Run: cni}, {Name: "kubernetes", Run: func(context.Context) (string, error) {
		if _, err := f.Current(); err != nil {
			return "", fmt.Errorf("the cluster%s: %w", f.name, err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		return "this is a recorder; its log has all changes of the cluster" + f.name, f.saved
	}}}
}
