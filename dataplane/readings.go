package dataplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cilium/ebpf/ringbuf"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/meters"
	"github.com/varve-net/varve/internal/x/system"
)

// missedWarningPause is the shortest time between two warnings about packets without a meter.
const missedWarningPause = 10 * time.Minute

// Readings calls fn with what the connections of containers carry, about once a second for each, until ctx ends. Then it
// returns nil. No packet is in two readings, also not in those of another process. It sleeps while no packets flow.
// Only one reader is allowed: the error is ErrEventsBusy.
func (d *Dataplane) Readings(ctx context.Context, fn func(datapath.Reading)) (err error) {
	if !d.metersBusy.TryLock() {
		return ErrEventsBusy
	}
	defer d.metersBusy.Unlock()
	shared, err := d.objs.OpenMeters()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, shared.Close()) }()
	wake, err := ringbuf.NewReader(shared.Wake)
	if err != nil {
		return fmt.Errorf("map meter_wake: %w", err)
	}
	defer wake.Close()
	defer context.AfterFunc(ctx, func() { _ = wake.Close() })() // it only interrupts the wait
	reader := meters.NewReader(shared.All, shared.Use, func(r meters.Reading) {
		opening := eventOf(r.Opening)
		if !d.interfaces.IsReversedFlow(&opening) {
			fn(datapath.Reading{
				Opening:   opening,
				Sent:      r.Sent,
				Received:  r.Received,
				SinceBoot: r.At,
				StalledAt: r.StalledAt,
				Resumed:   r.Resumed,
			})
		}
	})
	var warned time.Time
	for {
		pause := reader.Pass(system.SinceBoot())
		if shared.Use.Missed.Load() > 0 && time.Since(warned) >= missedWarningPause {
			warned = time.Now()
			d.node.Log.Warn("too many connections were active at once, so the flow record lacks some of their bytes and stalls",
				"packets", shared.Use.Missed.Swap(0), "meters", len(shared.All), "raise", "--"+datapath.SizeFlag("meters"))
		}
		err := awaitMeters(wake, pause)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("map meter_wake: %w", err)
		}
	}
}

// awaitMeters waits until the programs wake the agent, but at most for a pause; 0: without a limit.
func awaitMeters(wake *ringbuf.Reader, pause time.Duration) error {
	var deadline time.Time
	if pause > 0 {
		deadline = time.Now().Add(pause)
	}
	wake.SetDeadline(deadline)
	_, err := wake.Read()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil
	}
	return err
}
