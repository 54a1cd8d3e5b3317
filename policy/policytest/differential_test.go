//go:build !unit

package policytest

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genpolicy"
	"github.com/varve-net/varve/internal/testkit/reference"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// drawCase draws the pods of a case, without policies.
func drawCase(t *rapid.T) *testCase {
	c := &testCase{ID: "drawn", Namespaces: map[string]map[string]string{"default": {}}}
	for i := range rapid.IntRange(1, 4).Draw(t, "pods") {
		p := pod{Namespace: "default", Name: fmt.Sprintf("p%d", i), Labels: genpolicy.Labels(t), IP: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 3)})}
		if rapid.Bool().Draw(t, "IPv6") {
			p.IP = netip.MustParseAddr(fmt.Sprintf("fd00::%d", i+3))
		}
		for _, n := range genpolicy.NamedPorts(t) {
			p.Ports = append(p.Ports, podPort{n.Name, uint32(n.Port), policy.ProtocolName(n.Protocol)})
		}
		c.Pods = append(c.Pods, p)
	}
	for id := abi.IdentityHost; id <= abi.IdentityIngress; id++ {
		if id != abi.IdentityWorld {
			c.Entities = append(c.Entities, policy.ReservedLabels(id)[0].Key)
		}
	}
	for _, s := range genpolicy.Addrs {
		a := netip.MustParseAddr(s)
		if !slices.ContainsFunc(c.Pods, func(p pod) bool { return p.IP == a }) {
			c.Externals = append(c.Externals, a)
		}
	}
	return c
}

// Tables, BPF programs and the reference evaluator give the same verdicts for random
// policies, labels and probes.
func TestDifferential(t *testing.T) {
	kernel := newTestKernel(t)
	verdicts, notAsked := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		c := drawCase(t)
		state, err := replay(c, genpolicy.Policies(t))
		if err != nil {
			t.Fatal(err)
		}
		view := state.View()
		tables, err := projections.Build(view, nodeName)
		if err != nil {
			t.Fatal(err)
		}
		parties, err := resolveParties(c, view, tables)
		if err != nil {
			t.Fatal(err)
		}
		packets, err := kernel.Load(t.Context(), tables)
		if err != nil {
			t.Fatal(err)
		}
		defer packets.Close()
		walk, err := Tables.Load(t.Context(), tables)
		if err != nil {
			t.Fatal(err)
		}
		policies := slices.Collect(view.Policies())
		ports := rapid.SliceOfNDistinct(rapid.SampledFrom(genpolicy.Ports), 3, 3, rapid.ID[uint16]).Draw(t, "ports")
		for _, subject := range parties[:len(c.Pods)] {
			for _, other := range parties {
				if other.addr == subject.addr || other.addr.IsValid() && other.addr.Is4() != subject.addr.Is4() {
					continue
				}
				for d := range abi.Direction(2) {
					for _, protocol := range genpolicy.Protocols {
						for _, port := range ports {
							q := newQuestion(d, subject, other, uint8(protocol), port)
							if icmp := protocol == 1 || protocol == 58; icmp && port > 255 {
								continue
							}
							want := reference.Allows(policies, policy.Direction(d), referenceParty(view, subject), referenceParty(view, other), uint8(protocol), port)
							for name, j := range map[string]Judge{"tables": walk, "bpf": packets} {
								got, err := j.Allows(q)
								if errors.Is(err, ErrNotAsked) {
									notAsked++
									continue
								}
								if err != nil {
									t.Fatal(err)
								}
								if verdicts++; got != want {
									t.Fatalf("%s of %s, %s, port %d/%d: %s %v, reference %v (%s)",
										policy.Direction(d), subject.name, other.name, port, protocol, name, got, want, j.Explain(q))
								}
							}
						}
					}
				}
			}
		}
	})
	t.Logf("%d verdicts, %d not asked", verdicts, notAsked)
	if verdicts < 5*notAsked {
		t.Errorf("%d verdicts, but %d not asked", verdicts, notAsked)
	}
}

func referenceParty(view fsm.View, p party) (x reference.Party) {
	defer func() { x.Exact, x.NoPod = view.Corrected(fsm.CorrectionExactPeers), true }()
	if p.endpoint != 0 {
		for e := range view.Endpoints() {
			if e.ID == p.endpoint {
				id, _ := view.Identity(e.Identity)
				return reference.Party{Endpoint: e, Labels: id.Labels}
			}
		}
	}
	if p.addr.IsValid() {
		return reference.Outside(p.addr)
	}
	return reference.Party{Reserved: uint32(p.peer), Labels: policy.ReservedLabels(uint32(p.peer))}
}
