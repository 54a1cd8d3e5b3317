//go:build !unit

package policytest

import (
	"errors"
	"math"
	"testing"

	"github.com/cilium/ebpf"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/gentiers"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// The BPF programs give packets the verdict of the reference, for random policies of all kinds. The maps change from each
// set of policies to the next, as those of an agent do.
func TestPacketsAgreeOnTiers(t *testing.T) {
	t.Parallel()
	engine, packets := newTestKernel(t), 0
	gentiers.Check(t, 5, func(t *rapid.T) {
		c, projection := gentiers.Draw(t), projections.New(gentiers.Nodes[0])
		for range 2 {
			tables, _, err := projection.Update(c.State.View())
			if err != nil {
				t.Fatal(err)
			}
			judge, err := engine.Load(t.Context(), tables)
			if err != nil {
				t.Fatal(err)
			}
			packets += comparePackets(t, c, judge.(*kernelJudge))
			for range rapid.IntRange(1, 4).Draw(t, "changes") {
				c.Change()
			}
		}
	})
	t.Logf("%d packets", packets)
}

// comparePackets sends a packet for each probe, closes j, and returns the number of packets.
func comparePackets(t *rapid.T, c *gentiers.Cluster, j *kernelJudge) int {
	defer j.Close()
	ref, probes := c.Reference(), c.Probes(j.tables.Node)
	for _, p := range probes {
		q := Question{
			Endpoint: p.Subject.Endpoint.ID, Direction: abi.Direction(p.Direction), Subject: p.Own,
			Peer: j.tables.PeerOf(p.Addr), PeerAddr: p.Addr, Protocol: p.Protocol, Port: p.Port,
		}
		forget := learn(t, j, p)
		got, err := j.Allows(q)
		if forget(); err != nil {
			t.Fatalf("%s: %v", p, err)
		}
		if want := ref.Decide(p.Connection); got != want.Passes {
			t.Fatalf("%s: the packet passes: %t (%s), reference: %+v\n%s", p, got, j.Explain(q), want, c)
		}
	}
	return len(probes)
}

// learn writes the names of a probe into the map, as the DNS proxy does.
func learn(t *rapid.T, j *kernelJudge, p gentiers.Probe) (forget func()) {
	if p.Other.Names == nil {
		return func() {}
	}
	var learned []verdict.LearnedAddress
	for _, name := range p.Other.Names {
		learned = append(learned, verdict.LearnedAddress{Name: name, ExpiresNS: 1})
	}
	key := abi.FQDNKey{Endpoint: p.Subject.Endpoint.ID, Addr: abi.AddrFrom(p.Addr)}
	own, _ := j.tables.Endpoints.Get(projections.EndpointKey{ID: key.Endpoint})
	classes := verdict.LearnedClasses(j.tables, own.Value.Egress.Table, learned, 0)
	var value abi.FQDNValue
	for i := range copy(value.Class[:], classes) {
		value.ExpiresSeconds[i] = math.MaxInt32
	}
	if err := j.objs.FQDN.Put(key, value); err != nil {
		t.Fatal(err)
	}
	j.objs.BumpAllGenerations()
	return func() {
		if err := j.objs.FQDN.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			t.Fatal(err)
		}
		j.objs.BumpAllGenerations()
	}
}
