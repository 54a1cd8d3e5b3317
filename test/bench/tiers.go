package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/projections"
)

const (
	tiersMetric  = "tiers"
	withTiers    = "with tiers"
	withoutTiers = "without"
)

// runTiers measures the typical cluster with 100 ClusterNetworkPolicies of 25 rules, and without them.
func runTiers(ctx context.Context, p *plan, out sink) error {
	for _, column := range []string{withoutTiers, withTiers} {
		add := func(what string, value float64) { out.add(tiersMetric, column, what, value) }
		if err := p.measureTiers(ctx, column == withTiers, add); err != nil {
			return fmt.Errorf("%s: %w", column, err)
		}
	}
	return nil
}

func (p *plan) measureTiers(ctx context.Context, tiered bool, add func(string, float64)) (err error) {
	config := gencluster.Typical()
	config.Pods = p.size(config.Pods, 5)
	g, err := gencluster.New(config)
	if err != nil {
		return err
	}
	var manifest strings.Builder
	for i := range gencluster.TierPolicies {
		manifest.WriteString(gencluster.TierPolicy(config, i, 0))
	}
	if tiered {
		if err := g.SetPolicies(manifest.String()); err != nil {
			return err
		}
	}
	n, err := newPolicyNode(g)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.close()) }()
	sender, _ := g.State.View().Endpoint(fsm.EndpointRef{Namespace: "ns000", Name: "pod0"})
	n.bind[sender.ID] = testRunInterface
	all, err := n.follow(ctx)
	if err != nil {
		return err
	}
	add("rows of policy", float64(n.tables.Policy.Len()))
	add("rows of classes", float64(n.tables.Classes.Len()))
	add("all tables, ms", ms(all.build+all.sync))
	if err := n.measurePackets(sender, p.size(2000, 20), add); err != nil {
		return err
	}
	for _, change := range []struct {
		name   string
		tiered bool
		make   func(serial int) error
	}{
		{"a new identity, ms", false, func(i int) error { return g.AddPod(i, 100_000+i, "node01") }},
		{"a changed policy of a namespace, ms", false, func(i int) error { return g.SetPolicies(gencluster.OnePolicy(1, i)) }},
		{"a changed ClusterNetworkPolicy for a namespace, ms", true, func(i int) error {
			return g.SetPolicies(gencluster.TierPolicy(config, 3, i))
		}},
		{"the same for all pods, ms", true, func(i int) error { return g.SetPolicies(gencluster.TierPolicy(config, 0, i)) }},
	} {
		for i := 1; i <= 2*p.rounds && (tiered || !change.tiered); i++ {
			if err := change.make(i); err != nil {
				return err
			}
			runtime.GC() // so that a change does not pay for the garbage of others
			took, err := n.follow(ctx)
			if err != nil {
				return err
			}
			add(change.name, ms(took.build+took.sync))
		}
	}
	return nil
}

// testRunInterface is the interface on which BPF_PROG_RUN runs a program.
const testRunInterface = 1

// measurePackets runs packets that a local pod sends to a pod of its namespace on another node.
func (n *policyNode) measurePackets(sender *fsm.Endpoint, count int, add func(string, float64)) error {
	gateway := [6]byte{2, 0, 0, 0, 0, 1}
	config := abi.DefaultConfig(gateway)
	config.EnableIPv4 = true
	if err := n.objs.SetConfig(config); err != nil {
		return err
	}
	server, _ := n.cluster.State.View().Endpoint(fsm.EndpointRef{Namespace: sender.Ref.Namespace, Name: "pod1"})
	answer, err := n.tables.Verdict(projections.Question{Endpoint: sender.ID, Peer: n.tables.PeerOf(server.IPv4), Protocol: 6, Port: 8080})
	if err != nil || answer.Verdict != abi.VerdictAllow {
		return errors.Join(err, errors.New("the policies do not allow the packet"))
	}
	var first, later []time.Duration
	for i := range count {
		frame := synFrame(sender.MAC, gateway, netip.AddrPortFrom(sender.IPv4, uint16(20000+i)), netip.AddrPortFrom(server.IPv4, 8080))
		for _, took := range []*[]time.Duration{&first, &later} {
			verdict, one, err := n.objs.FromContainer.Benchmark(frame, 1, nil)
			if err != nil || verdict != 0 {
				return errors.Join(err, fmt.Errorf("packet %d: the program returned %d", i, verdict))
			}
			*took = append(*took, one)
		}
	}
	slices.Sort(first)
	slices.Sort(later)
	add("first packet of a connection, ns", float64(first[count/2]))
	add("a later packet, ns", float64(later[count/2]))
	return nil
}

// synFrame returns an Ethernet frame with a TCP SYN over IPv4. It has no checksums, since the programs check none.
func synFrame(srcMAC, dstMAC [6]byte, src, dst netip.AddrPort) []byte {
	ip := []byte{0x08, 0, 0x45, 0, 0, 40, 0, 1, 0x40, 0, 64, 6, 0, 0}
	b := slices.Concat(dstMAC[:], srcMAC[:], ip, src.Addr().AsSlice(), dst.Addr().AsSlice())
	b = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(b, src.Port()), dst.Port())
	return append(b, 0, 0, 0, 1, 0, 0, 0, 0, 5<<4, 2, 0xff, 0xff, 0, 0, 0, 0)
}
