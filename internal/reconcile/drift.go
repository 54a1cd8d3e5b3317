package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

// This file finds changes that others make in the kernel, repairs and reports them. docs/operations/drift.md says what is
// checked and how often.

const (
	// driftSettle is how long the agent waits after a notification from the kernel before it checks, since
	// one change often causes more.
	driftSettle = 50 * time.Millisecond
	// driftShare limits how often notifications cause a check: the pause between two checks is at least
	// driftShare times as long as a check takes.
	driftShare = 20
	// driftLogEvery is how often the same drift is logged if it comes back again and again. It is still
	// repaired each time.
	driftLogEvery = time.Minute
	// maxDriftsReported is how many drifts of one check are logged and sent to monitors. All are repaired and
	// counted.
	maxDriftsReported = 20
)

// DriftKernel has the methods of the dataplane that a [DriftWatcher] needs.
type DriftKernel interface {
	SuspectInterfaces(ctx context.Context, all []datapath.Bound) ([]string, error)
	CheckRows(ctx context.Context, t *projections.Tables) ([]datapath.Difference, error)
	Watch(ctx context.Context, changed func()) error
}

// DriftWatcher is the part that checks the kernel.
type DriftWatcher struct {
	Kernel    DriftKernel
	Endpoints *endpoint.Manager
	// Parts repairs what belongs to no endpoint.
	Parts component.Repairer
	Every time.Duration
	// Current returns the tables in force.
	Current func() *projections.Tables
	Publish func(datapath.Event)
	// Repaired counts rows, and Validated complete checks.
	Repaired  func(mapName string, rows int)
	Validated func()
	// Names lets the DNS proxy repair its map. It returns how many rows were wrong, and the first of them. nil: there
	// is no proxy. If the proxy does not answer, that is not drift, because it repairs the map when it starts.
	Names  func(context.Context) (int, []datapath.Difference, error)
	Logger *slog.Logger

	wake     chan struct{}
	namesDue time.Time

	mu     sync.Mutex
	report health.DriftReport
	logged map[string]*logged
}

// logged says when a drift was logged, and how often it has come back since.
type logged struct {
	at    time.Time
	again int
}

// endpointDrift is a drift and its endpoint, if it belongs to one.
type endpointDrift struct {
	datapath.Drift
	endpoint uint32
}

// Report returns what was found since the agent's start.
func (d *DriftWatcher) Report() health.DriftReport {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.report
	r.Kinds, r.Open = maps.Clone(r.Kinds), slices.Clone(r.Open)
	return r
}

// Run checks until ctx ends: everything at regular intervals, and everything except the maps when the kernel
// reports a change.
func (d *DriftWatcher) Run(ctx context.Context) error {
	d.wake = make(chan struct{}, 1)
	var watching sync.WaitGroup
	watching.Go(func() { d.watch(ctx) })
	defer watching.Wait()
	if err := d.Endpoints.ApplyMTU(ctx); err != nil && ctx.Err() == nil { // it was not known when they were recovered
		d.Logger.Warn("containers keep their old MTU; it is tried again", "error", err)
	}
	t := timing.NewTicker(d.Every)
	defer t.Stop()
	took := time.Duration(0)
	for {
		rows := false
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			rows = true
		case <-d.wake:
			if !timing.Sleep(ctx, max(driftSettle, min(driftShare*took, d.Every))) {
				return nil
			}
		}
		began := time.Now()
		d.pass(ctx, rows)
		took = time.Since(began)
	}
}

// watch wakes Run when the kernel reports a change. If this fails, Run still finds the drift at its next
// interval.
func (d *DriftWatcher) watch(ctx context.Context) {
	for {
		err := d.Kernel.Watch(ctx, func() {
			timing.Wake(d.wake)
		})
		if ctx.Err() != nil {
			return
		}
		d.Logger.Debug("notifications of the kernel were interrupted; subscribing again", "error", err)
		if !timing.Sleep(ctx, d.Every) {
			return
		}
	}
}

// pass checks, repairs and reports once.
func (d *DriftWatcher) pass(ctx context.Context, rows bool) {
	all, err := d.shared(ctx)
	more, ierr := d.interfaces(ctx)
	all, err = append(all, more...), errors.Join(err, ierr)
	if rows {
		d.Validated()
		more, rerr := d.rows(ctx)
		all, err = append(append(all, more...), d.nameRows(ctx)...), errors.Join(err, rerr)
	}
	if ctx.Err() == nil {
		d.record(all, err)
	}
}

func (d *DriftWatcher) shared(ctx context.Context) ([]endpointDrift, error) {
	ds, err := d.Parts.Repair(ctx)
	err = errors.Join(err, d.Endpoints.ApplyMTU(ctx)) // the tunnel may have another MTU by now
	var out []endpointDrift
	for _, x := range ds {
		out = append(out, endpointDrift{x, 0})
	}
	return out, err
}

// rows compares the maps with what was written, and lets the loop write wrong rows again.
func (d *DriftWatcher) rows(ctx context.Context) ([]endpointDrift, error) {
	ds, err := d.Kernel.CheckRows(ctx, d.Current())
	if len(ds) == 0 {
		return nil, err
	}
	err = errors.Join(err, d.Endpoints.Tables.Resync(ctx))
	var out []endpointDrift
	by := make(map[string]int)
	for _, x := range ds {
		by[x.Map]++
		out = append(out, endpointDrift{datapath.Drift{Kind: datapath.DriftRow, Object: x.Map, What: x.String(), Err: err}, 0})
	}
	if err == nil {
		for name, n := range by {
			d.Repaired(name, n)
		}
	}
	return out, nil
}

// namesShare limits how often the map of DNS names is compared: the pause is at least namesShare times as
// long as a comparison takes.
const namesShare = 50

// nameRows lets the DNS proxy compare and repair its map.
func (d *DriftWatcher) nameRows(ctx context.Context) []endpointDrift {
	began := time.Now()
	if d.Names == nil || began.Before(d.namesDue) {
		return nil
	}
	count, ds, err := d.Names(ctx)
	d.namesDue = time.Now().Add(namesShare*time.Since(began) - d.Every)
	if err != nil {
		d.Logger.Debug("the map of DNS names could not be compared", "error", err)
		return nil
	}
	var out []endpointDrift
	for _, x := range ds {
		out = append(out, endpointDrift{datapath.Drift{Kind: datapath.DriftRow, Object: x.Map, What: x.String()}, 0})
	}
	if count > 0 {
		d.Repaired(projections.FQDNMap.Name(), count)
	}
	return out
}

func (d *DriftWatcher) interfaces(ctx context.Context) ([]endpointDrift, error) {
	var all []datapath.Bound
	var lost []string // an earlier repair failed, for example because the container prevented it
	eps := make(map[string]*fsm.Endpoint)
	for _, ep := range d.Endpoints.Local() {
		eps[ep.HostInterface] = ep
		if b, ok := d.Endpoints.InterfaceOf(ep); ok {
			all = append(all, b)
		} else if endpoint.ContainerExists(ep) {
			lost = append(lost, ep.HostInterface)
		}
	}
	suspects, err := d.Kernel.SuspectInterfaces(ctx, all)
	err = errors.Join(err, d.Endpoints.DeleteGone(ctx))
	suspects = append(suspects, lost...)
	var out []endpointDrift
	for _, name := range suspects {
		ep := eps[name]
		ds, rerr := d.Endpoints.Repair(ctx, ep)
		err = errors.Join(err, rerr)
		for _, x := range ds {
			out = append(out, endpointDrift{x, ep.ID})
		}
	}
	return out, errors.Join(err, d.Endpoints.RecordInterfaces(ctx))
}

// record counts, logs and publishes the drifts that a check found.
func (d *DriftWatcher) record(all []endpointDrift, err error) {
	now := time.Now()
	d.mu.Lock()
	r := &d.report
	if r.Kinds == nil {
		r.Kinds, d.logged = make(map[datapath.DriftKind]uint64), make(map[string]*logged)
	}
	failed := err != nil && (r.Err == nil || r.Err.Error() != err.Error())
	r.Open, r.Err, r.Checked = nil, err, now
	for _, f := range all {
		seen := health.SeenDrift{Drift: f.Drift, At: now}
		r.Found++
		r.Kinds[f.Kind]++
		r.Last = &seen
		if f.Err == nil {
			r.Repaired++
		} else if len(r.Open) < maxDriftsReported {
			r.Open = append(r.Open, seen)
		}
	}
	d.mu.Unlock()

	if failed {
		d.Logger.Error("the check for drift failed; it is repeated", "error", err)
	}
	for _, f := range all[:min(len(all), maxDriftsReported)] {
		d.log(f, now)
		d.Publish(datapath.Event{Drift: &f.Drift, Endpoint: f.endpoint, SinceBoot: system.SinceBoot()})
	}
	if n := len(all) - maxDriftsReported; n > 0 {
		d.Logger.Warn("others changed more than is logged here", "more", n)
	}
	maps.DeleteFunc(d.logged, func(_ string, l *logged) bool { return now.Sub(l.at) > 2*driftLogEvery })
}

// log logs a drift, unless the same one was logged a moment ago.
func (d *DriftWatcher) log(f endpointDrift, now time.Time) {
	key := string(f.Kind) + " " + f.Object
	if f.Err != nil {
		key += " stays"
	}
	if f.Kind == datapath.DriftRow {
		key += f.What
	}
	l := d.logged[key]
	if l != nil && now.Sub(l.at) < driftLogEvery {
		l.again++
		return
	}
	args := []any{"kind", string(f.Kind), "object", f.Object, "what", f.What}
	if l != nil && l.again > 0 {
		args = append(args, "times_since_last_logged", l.again+1)
	}
	d.logged[key] = &logged{at: now}
	if f.Err != nil {
		d.Logger.Error("somebody changed this and it could not be repaired; the repair is repeated", append(args, "error", f.Err)...)
		return
	}
	d.Logger.Warn("somebody changed this; repaired", args...)
}
