package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"runtime"
	"syscall"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
	"github.com/varve-net/varve/projections"
)

// Metrics of the section scale.
const (
	scaleTime   = "processor time, ms"
	scaleMemory = "allocated, MB"
	// scaleChanges is how many items are added singly. The figure is their median.
	scaleChanges = 5
)

// runScale measures the cost of all items of a kind, and of one more, for two sizes.
func runScale(ctx context.Context, p *plan, out sink) error {
	few := p.size(1000, 100)
	for _, size := range []int{few, 10 * few} {
		for _, d := range gencluster.Dimensions() {
			if err := scaleCluster(ctx, d, size, out); err != nil {
				return fmt.Errorf("%d %s: %w", size, d.Name, err)
			}
		}
		if err := scaleFlows(ctx, p.dir, size, out); err != nil {
			return fmt.Errorf("%d flows: %w", size, err)
		}
	}
	return nil
}

// measureGrowth measures grow for size items, and then for one more at a time.
func measureGrowth(out sink, name string, size int, grow func(first, end int) error) error {
	step := func(column string, first, end int) error {
		runtime.GC() // so that a step does not pay for the garbage of others
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began, beganErr := ownTime()
		err := grow(first, end)
		ended, endedErr := ownTime()
		runtime.ReadMemStats(&after)
		out.add(scaleTime, column, name, ms(ended-began))
		out.add(scaleMemory, column, name, float64(after.TotalAlloc-before.TotalAlloc)/1e6)
		return errors.Join(err, beganErr, endedErr)
	}
	err := step(fmt.Sprint("all ", size), 0, size)
	for i := size; i < size+scaleChanges && err == nil; i++ {
		err = step(fmt.Sprint(size, "+1"), i, i+1)
	}
	return err
}

// ownTime returns the processor time of this process.
func ownTime() (time.Duration, error) {
	var used syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &used)
	return time.Duration(used.Utime.Nano() + used.Stime.Nano()), err
}

// scaleCluster measures the way from a manifest or an event to the kernel's maps.
func scaleCluster(ctx context.Context, d gencluster.Dimension, size int, out sink) (err error) {
	g, err := gencluster.Base()
	if err != nil {
		return err
	}
	n, err := newPolicyNode(g)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.close()) }()
	if _, err := n.follow(ctx); err != nil {
		return err
	}
	return measureGrowth(out, d.Name, size, func(first, end int) (err error) {
		if d.Manifest != nil {
			err = n.apply(d.Manifest(first, end))
		} else {
			err = d.Add(g, first, end)
		}
		if err != nil {
			return err
		}
		round, err := n.follow(ctx)
		if err == nil && round.rows == 0 {
			return errors.New("no row has changed")
		}
		return err
	})
}

// apply does the work of `varve policy apply`, without the API and the disk.
func (n *policyNode) apply(manifest string) error {
	policies, _, err := policy.Parse("generated", []byte(manifest), policy.Options{})
	if err != nil {
		return err
	}
	view := n.cluster.State.View()
	if warnings := advise.Warnings(view, policies); len(warnings) > 0 {
		return fmt.Errorf("%s: %s", warnings[0].Ref, warnings[0].Problem)
	}
	set, fits := view.PoliciesAfter(policies), func(need projections.Need) bool {
		for name, rows := range need {
			if m, ok := n.objs.Maps()[name]; ok && rows > int(m.MaxEntries()) {
				return false
			}
		}
		return true
	}
	if !n.tables.SurelyFit(view, set, fits) {
		if _, _, err := n.tables.NeedAfter(projections.Change{View: view, Set: set}, 0, fits); err != nil {
			return err
		}
	}
	return n.cluster.SetParsed(policies)
}

// scaleFlows measures how distinct flows are counted and written to the flow record.
func scaleFlows(ctx context.Context, parent string, size int, out sink) (err error) {
	dir, err := os.MkdirTemp(parent, "flows")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	store, err := flows.Open(flows.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	ended, cancel := context.WithCancel(ctx)
	cancel()
	return measureGrowth(out, "flows", size, func(first, end int) error {
		now := time.Now().UnixNano()
		for i := first; i < end; i++ {
			key := flows.Key{
				Src: netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), SrcName: fmt.Sprint("shop/client", i),
				Dst: netip.AddrFrom4([4]byte{10, 0, 0, 2}), DstName: "shop/web", Protocol: 6, Port: 443, Verdict: flows.Forwarded,
			}
			store.Observe(flows.Flow{Key: key, Count: 1, FirstNS: now, LastNS: now}, 1)
		}
		store.Run(ended) // it writes one block and returns
		if stats := store.Stats(); stats.Err != nil || stats.Flows != end {
			return errors.Join(stats.Err, fmt.Errorf("the record has %d flows, want %d", stats.Flows, end))
		}
		return nil
	})
}
