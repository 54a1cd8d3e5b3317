package networking

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

// This file removes expired translated flows, and warns before the maps or the source ports run out.

// CheckName is the name of the part's line in `varve status`.
const CheckName = "nat"

const (
	// interval is the time between two scans. No counter shows pressure, so only a frequent scan finds it in time.
	interval = 5 * time.Second
	// maxPressure is the pressure at which the check fails. The alerts have the same number.
	maxPressure = 0.8
	// dropsLast is how long the check fails after a packet got no translation.
	dropsLast = 30 * time.Second
)

// NATKernel is the part of the dataplane that this package calls.
type NATKernel interface {
	CollectNAT(ctx context.Context) (datapath.NATUse, error)
	Counters() (counters []datapath.Counter, lostEvents uint64, err error)
}

// NATCollector is the part. It is safe for concurrent use.
type NATCollector struct {
	Kernel NATKernel

	mu       sync.Mutex
	use      datapath.NATUse
	err      error  // of the last scan
	counted  bool   // drops has a value
	drops    uint64 // the kernel's counter for abi.NATFull
	recent   uint64 // drops since the last pause of dropsLast
	lastDrop time.Time
}

var _ component.Checker = (*NATCollector)(nil)

// Run implements [component.Component].
func (c *NATCollector) Run(ctx context.Context) error {
	for range timing.Ticks(ctx, interval) {
		c.scan(ctx, time.Now())
	}
	return nil
}

func (c *NATCollector) scan(ctx context.Context, now time.Time) {
	use, errUse := c.Kernel.CollectNAT(ctx)
	counters, _, errCounters := c.Kernel.Counters()
	var drops uint64
	for _, n := range counters {
		if n.Reason == abi.NATFull {
			drops += n.Packets
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = errors.Join(errUse, errCounters)
	if c.err != nil {
		return
	}
	if c.counted && drops > c.drops { // the first scan sees drops from before the agent's start
		c.recent, c.lastDrop = c.recent+drops-c.drops, now
	} else if now.Sub(c.lastDrop) >= dropsLast {
		c.recent = 0
	}
	c.use, c.drops, c.counted = use, drops, true
}

// Use returns the result of the last scan that succeeded. It returns at once.
func (c *NATCollector) Use() datapath.NATUse {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.use
}

// Checks implements [component.Checker].
func (c *NATCollector) Checks() []component.Check {
	return []component.Check{{Name: CheckName, Run: c.check}}
}

func (c *NATCollector) check(context.Context) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return "", fmt.Errorf("expired rows cannot be removed: %w", c.err)
	}
	u := c.use
	var errs []error
	var fine []string
	report := func(used int, pressure float64, fact, danger string) {
		if pressure >= maxPressure {
			errs = append(errs, fmt.Errorf("%s; %s", fact, danger))
		} else if used > 0 {
			fine = append(fine, fact)
		}
	}
	report(u.Assured.Used, u.Assured.Pressure(), describeMap(u.Assured, "established connections"),
		"when it is full, new connections fail; raise its size with --"+datapath.SizeFlag(u.Assured.Map))
	report(u.Unassured.Used, u.Unassured.Pressure(), describeMap(u.Unassured, "short and half-open flows"),
		"when it is full, they evict each other; raise its size with --"+datapath.SizeFlag(u.Unassured.Map))
	report(u.Forwarded.Used, u.Forwarded.Pressure(), describePorts(u.Forwarded, "forwarded clients"),
		"without a free port, new connections fail; "+
			"add backends, set externalTrafficPolicy: Local, or for UDP lower --bpf-ct-timeout-regular-any")
	report(u.Masqueraded.Used, u.Masqueraded.Pressure(), describePorts(u.Masqueraded, "masqueraded containers"),
		"without a free port, new connections fail; reuse connections, or spread them over more servers")
	if c.recent > 0 {
		errs = append(errs, fmt.Errorf("%d packets were just dropped with the reason %q: a destination had no free source port, "+
			"or a container opened connections too fast; `varve observe --verdict DROPPED` shows them", c.recent, abi.NATFull))
	}
	return strings.Join(fine, "; "), errors.Join(errs...) // without rows, the status has no line
}

func describeMap(u datapath.MapUse, flows string) string {
	return fmt.Sprintf("%s fill %.0f%% of map %s (%d of %d rows)", flows, 100*u.Pressure(), u.Map, u.Used, u.Room)
}

func describePorts(u datapath.PortUse, users string) string {
	return fmt.Sprintf("%.0f%% of the source ports to %s/%s are taken for %s (%d of %d)",
		100*u.Pressure(), u.Destination, projections.ProtocolText(u.Protocol), users, u.Used, u.Room)
}
