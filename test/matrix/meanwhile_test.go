package matrix

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// longFlows is the space of TestMeanwhile. The flood comes last, since it leaves the maps full.
func longFlows() space {
	return space{
		modes,
		{containerHere, containerThere, hostThere, outside},
		{socketIP, packetIP, nodePortHere, nodePortThere, loadBalancer},
		{allowRule},
		{ingress},
		{ipv4, ipv6},
		{tcp, udp},
		{short},
		{ethernet},
		{backendLeaves, backendReplaced, addressReused, serviceAnew, entryChanges, timePasses, flood},
		{snat, dsr, hybrid},
	}
}

// event returns what happens meanwhile.
func (c combination) event() value { return c[eventDimension] }

// The limits of the agents. Only a topology in which time passes has the short lifetimes.
const (
	smallMap      = 2048
	tcpLifetime   = 12 * time.Second // of an established connection
	otherLifetime = 4 * time.Second
	collectEvery  = 5 * time.Second // an agent removes expired rows so often
)

// agentFlags returns the settings that c needs besides those of its mode.
func (c combination) agentFlags() (flags []string) {
	if mode := c.balancerMode(); mode != snat {
		flags = append(flags, "--bpf-lb-mode="+string(mode))
	}
	switch {
	case c.has(timePasses):
		flags = append(flags, fmt.Sprint("--bpf-ct-timeout-regular-tcp=", tcpLifetime))
		for _, kind := range []string{"tcp-syn", "tcp-fin", "any"} {
			flags = append(flags, fmt.Sprintf("--bpf-ct-timeout-regular-%s=%s", kind, otherLifetime))
		}
	case c.event() != "":
		flags = append(flags, fmt.Sprint("--bpf-map-max=nat=", smallMap), fmt.Sprint("--bpf-ct-max=", 2*smallMap),
			"--bpf-ct-timeout-regular-any=1h") // on a busy machine, a flood may take longer than the default
	}
	return flags
}

// happen makes the event happen, and returns when it is in force.
func (s *scene) happen() {
	old := s.backends[0]
	switch s.event() {
	case backendLeaves:
		s.setBackends(s.addServer(old.node, "new", dual{}))
	case backendReplaced:
		s.remove(old)
		s.setBackends(s.addServer(old.node, "new", dual{}))
	case addressReused:
		next := s.addServer(old.node, "new", dual{})
		s.remove(old)
		s.setBackends(next)
		s.addServer(old.node, stranger, old.addrs)
	case serviceAnew:
		s.removeService()
		s.setBackends(s.backends...)
	case entryChanges:
		s.routeTo(s.w.here)
		s.Cleanup(func() { s.routeTo(s.w.there) })
	case flood:
		s.flood()
	case timePasses:
		<-s.limit(tcpLifetime + collectEvery + time.Second).Done()
	}
}

// hasGap reports whether the service has no backend for a moment. Datagrams may then be refused.
func (c combination) hasGap() bool { return c.has(backendReplaced, addressReused, serviceAnew) }

// losesBackend reports whether the service has another backend after the event.
func (c combination) losesBackend() bool { return c.has(backendLeaves, backendReplaced, addressReused) }

// allowed returns what may become of f with varve. It follows the manual.
func (f *longFlow) allowed() []fate {
	rerouted := f.has(entryChanges) && f.has(outside) && f.has(loadBalancer) && !f.isDirect()
	forgotten := f.has(timePasses) && (f.habit == idle || f.habit == unconnected)
	switch {
	case f.has(tcp) && f.has(backendReplaced, addressReused):
		return []fate{ends}
	case f.has(tcp) && ((rerouted && f.has(ipvlan)) || forgotten):
		return []fate{continues, ends}
	case f.has(udp) && f.losesBackend():
		return []fate{moves}
	case f.has(udp) && (rerouted || forgotten || f.has(serviceAnew)),
		f.habit == unconnected && f.has(entryChanges): // each datagram chooses a backend
		return []fate{continues, moves}
	}
	return []fate{continues}
}

// TestMeanwhile opens long flows of all kinds to a service, lets an event happen, and looks what becomes of
// each flow. None may hang, or reach a container that is no backend.
func TestMeanwhile(t *testing.T) {
	t.Parallel()
	chosen, err := candidatesOf(longFlows(), *only)
	if err != nil {
		t.Fatal(err)
	}
	if *only == "" { // each of these would cost another topology
		chosen = slices.DeleteFunc(chosen, func(c combination) bool {
			waitsInRareMode := c.has(timePasses) && (c.has(hybrid) || !c.has(modes[:2]...))
			hybridInRareMode := c.has(hybrid) && !c.has(modes[0])
			dsrWithSockmap := c.has(dsr) && c.has(sockmap)
			return waitsInRareMode || hybridInRareMode || dsrWithSockmap
		})
	}
	for name, ofWorld := range byWorld(chosen) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			playAll(t, newTopologyFor(t, ofWorld[0]), ofWorld, func(s *scene) {
				for _, f := range s.flows {
					if !slices.Contains(f.allowed(), f.fate) {
						s.Errorf("%s: %s; want %q", f, f.result(), f.allowed())
					}
					// Only with direct server return is the source the same for backends on both nodes.
					if err := f.checkSource(f.first.source); err != nil && (f.isDirect() || !f.has(entryChanges)) {
						s.Errorf("%s: %v", f, err)
					}
				}
				s.Must(s.w.wire.leaked())
			})
		})
	}
}

// byWorld groups the combinations whose agents have the same settings. The keys are names for subtests.
func byWorld(all []combination) map[string][]combination {
	groups := map[string][]combination{}
	for _, c := range all {
		name := fmt.Sprint(c[0], ",", c.balancerMode())
		if c.has(timePasses) {
			name += ",short-lifetimes"
		}
		groups[name] = append(groups[name], c)
	}
	return groups
}

// newTopologyFor makes a topology of one cluster, whose agents have the settings for c.
func newTopologyFor(t *testing.T, c combination) *topology {
	return newTopology(t, c[0], profile{Flags: c.agentFlags(), Without: []value{otherCluster}})
}

// playAll plays a scene for each event of the combinations, and gives it to check.
func playAll(t *testing.T, w *topology, all []combination, check func(*scene)) {
	for number, event := range longFlows()[eventDimension] {
		ofEvent := slices.DeleteFunc(slices.Clone(all), func(c combination) bool { return !c.has(event) })
		if len(ofEvent) == 0 {
			continue
		}
		t.Run(string(event), func(t *testing.T) {
			s := &scene{trial: newTrial(t, w, ofEvent[0], number)}
			s.play(ofEvent, number)
			counts := map[fate]int{}
			for _, f := range s.flows {
				counts[f.fate]++
			}
			var parts []string
			for _, fate := range slices.Sorted(maps.Keys(counts)) {
				parts = append(parts, fmt.Sprint(fate, ": ", counts[fate]))
			}
			t.Log(strings.Join(parts, ", "))
			check(s)
		})
	}
}
