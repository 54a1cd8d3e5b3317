//go:build linux

package networking

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// TrialFile is in the state directory while a limit is on trial. An admin deletes it to end the trial.
const TrialFile = "host-stays-open"

const (
	// leastTrial is how long an agent watches before a limit that makes a difference takes effect by itself.
	leastTrial = time.Minute
	// bootTakes is how long after a boot other programs may still load their firewalls.
	bootTakes = 5 * time.Minute
	// keptFor is how long a connection counts. A monthly job is still known when it runs again.
	keptFor = 35 * 24 * time.Hour
	// maxKept and maxNamed limit the connections of one limit in the file and in the status.
	maxKept, maxNamed = 100, 10
)

// limitsKernel says what the limits would cut. Its methods are those of [dataplane.Dataplane].
type limitsKernel interface {
	IsStillSetUp(context.Context) (bool, error)
	Limits() (netfilter.Limits, error)
	WouldCut(context.Context, netfilter.Limits) (map[netfilter.Connection]string, error)
	InTransit() ([]netfilter.Connection, error)
	MayDrop() func(clients netip.Prefix, backend netip.Addr) string
	Spared(netfilter.Limits, []netfilter.Connection) (map[netfilter.Connection]bool, error)
}

// limits describes each limit. Its name is in the file.
var limits = []struct {
	bit                netfilter.Limits
	name, cuts, remedy string
}{
	{
		netfilter.LimitTransit, "forwarding", "the host will forward only for containers and Services",
		"accept them by a rule in a forward chain until they leave this list, or turn forwarding on at boot",
	},
	{
		netfilter.LimitOpenings, "unpublished-ports", "the host's firewall will close the unpublished ports of containers",
		"publish these ports, or accept them by a rule in the host's forward chain",
	},
	{
		netfilter.LimitClients, "host-rules", "the host's own rules will hold for published ports",
		"make sure that the named chains accept them at the container's address and port, or by the marks 0xc00 and 0x600",
	},
}

// trial has the limits that do not hold yet on a node that the last release has set up (ADR 154). For the name of
// each, it has the connections that the limit would cut, with the time at which they were last seen.
type trial map[string]sightings

func fullTrial() trial {
	t := trial{}
	for _, l := range limits {
		t[l.name] = sightings{}
	}
	return t
}

// readTrial reads the file. isNew says that the trial starts, because the last release has run last, or because the
// file is damaged.
func readTrial(path string, ofLastRelease bool) (t trial, isNew bool) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && !ofLastRelease {
		return nil, false
	}
	if ofLastRelease || err != nil || json.Unmarshal(text, &t) != nil {
		return fullTrial(), true
	}
	return t, false
}

// save writes the file, or removes it after the last limit.
func (t trial) save(path string) error {
	if len(t) == 0 {
		return os.Remove(path)
	}
	return durable.Replace(path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(t) })
}

func (t trial) bits() (bits netfilter.Limits) {
	for _, l := range limits {
		_, waits := t[l.name]
		if waits {
			bits |= l.bit
		}
	}
	return bits
}

// findings is what the node knows about its limits at one time.
type findings struct {
	now     time.Time
	applies netfilter.Limits // these make a difference on this host
	cut     map[netfilter.Limits]sightings
	spared  map[netfilter.Limits]map[netfilter.Connection]bool // by rules of the host
	// enough says that the upgrade is finished, and that the agent has watched for leastTrial.
	enough bool
	// booting says that the host's firewall may still come.
	booting bool
}

// next returns the trial after some findings. A limit takes effect at once if it makes no difference on this host, and
// otherwise when the node has watched enough and knows no connection that it would cut.
func (t trial) next(f findings) trial {
	next := trial{}
	for _, l := range limits {
		was, waits := t[l.name]
		known := sightings{}
		for _, all := range []sightings{was, f.cut[l.bit]} {
			for c, seen := range all {
				if f.now.Sub(seen) < keptFor && !f.spared[l.bit][c.Connection] {
					known.note(c, seen)
				}
			}
		}
		mayCut := f.booting || (f.applies&l.bit != 0 && !f.enough)
		if waits && (mayCut || len(known) > 0) {
			next[l.name] = known
		}
	}
	return next
}

// describe returns the text for `varve status`.
func (t trial) describe(path string) string {
	if len(t) == 0 {
		return "varve opens only what containers and published ports need"
	}
	var parts []string
	for _, l := range limits {
		known, waits := t[l.name]
		names := known.names()
		if len(names) > maxNamed {
			names = append(names[:maxNamed], "more in the file")
		}
		switch {
		case len(names) > 0:
			parts = append(parts, fmt.Sprintf("%s, which would cut %s: to keep them, %s", l.cuts, strings.Join(names, ", "), l.remedy))
		case waits:
			parts = append(parts, l.cuts+" when the upgrade is finished, and no connection has needed more so far")
		}
	}
	return "the node is still as open as with the last release: " + strings.Join(parts, "; ") + "; to go on now, run `rm " + path + "`"
}

// find asks the kernel and the flow record about the limits on trial.
func (m *Host) find(ctx context.Context) (f findings, err error) {
	f = findings{
		now: time.Now(), cut: map[netfilter.Limits]sightings{}, spared: map[netfilter.Limits]map[netfilter.Connection]bool{},
		enough: time.Since(m.began) >= leastTrial && m.Upgraded(), booting: m.booted && time.Since(m.began) < bootTakes,
	}
	onTrial := m.trial.bits()
	f.applies, err = m.Kernel.Limits()
	if err != nil { // the check "border" reports it
		f.applies, f.enough = onTrial, false
	}
	for _, l := range limits {
		if onTrial&f.applies&l.bit == 0 {
			continue
		}
		f.cut[l.bit], err = m.wouldCut(ctx, l.bit, f.now)
		if err != nil {
			return f, err
		}
		f.spared[l.bit], err = m.Kernel.Spared(l.bit, slices.Concat(f.cut[l.bit].connections(), m.trial[l.name].connections()))
		if err != nil {
			return f, err
		}
	}
	return f, nil
}

// wouldCut returns the connections that a limit would cut.
func (m *Host) wouldCut(ctx context.Context, limit netfilter.Limits, now time.Time) (sightings, error) {
	if m.before[limit] == nil {
		before, err := m.earlier(ctx, limit, now)
		if err != nil {
			return nil, err
		}
		m.before[limit] = before
	}
	all := maps.Clone(m.before[limit])
	recent, err := m.Kernel.WouldCut(ctx, limit)
	for c, chain := range recent {
		all.put(sighting{c, chain}, now)
	}
	return all, err
}

// advanceTrial notes what the limits would cut, and enforces those that may take effect. It reports whether all hold.
func (m *Host) advanceTrial(ctx context.Context) (over bool, err error) {
	if len(m.trial) == 0 {
		return true, nil
	}
	if m.unsaved {
		if err := m.trial.save(m.TrialPath); err != nil {
			return false, err
		}
		m.unsaved = false
	}
	f, unknown := m.find(ctx)
	next := m.trial.next(f)
	_, err = os.Stat(m.TrialPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		next = nil
	case err != nil || unknown != nil:
		return false, errors.Join(err, unknown)
	case !reflect.DeepEqual(next, m.trial):
		if err := next.save(m.TrialPath); err != nil {
			return false, err
		}
	}
	if next.bits() != m.trial.bits() {
		m.Logger.Info("limits of the host's network take effect", "waiting", slices.Sorted(maps.Keys(next)))
	}
	m.trial = next
	return len(next) == 0, m.setTrial(ctx, next.bits())
}

// setTrial tells the kernel which limits are on trial. After an error, Repair tries again.
func (m *Host) setTrial(ctx context.Context, bits netfilter.Limits) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.spec.Trial == bits {
		return nil
	}
	m.spec.Trial = bits
	return m.Kernel.SetupNode(ctx, m.spec)
}

// trialInterval is how often the node looks for connections that a limit would cut.
const trialInterval = 5 * time.Second

// Run follows the trial until all limits hold.
func (m *Host) Run(ctx context.Context) error {
	for range timing.Ticks(ctx, trialInterval) {
		over, err := m.advanceTrial(ctx)
		text := m.trial.describe(m.TrialPath)
		if !over {
			text = socket.Warning + text
		}
		if err != nil {
			text += "; the node cannot tell what these limits would cut: " + err.Error()
		}
		m.trialText.Store(&text)
		if over {
			break
		}
	}
	return nil
}

// checkTrial never fails, so that a rollout continues.
func (m *Host) checkTrial(context.Context) (string, error) {
	if _, err := m.Kernel.Limits(); errors.Is(err, netfilter.ErrUnlimited) {
		return socket.Warning + err.Error(), nil
	}
	return *m.trialText.Load(), nil
}
