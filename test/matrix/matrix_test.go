// Package matrix tests features in combination, with real agents and real packets. For each combination of
// mode, client, way, rule and traffic it checks that:
//
//   - the packets do what the rule means, and `varve policy verdict` says the same, as does `varve audit why` about
//     the address that was dialled;
//   - `varve observe` names the right peer, and a reason for each drop;
//   - in modes with a tunnel, no address of a container is on the wire outside of it;
//   - with sockmap and BPF masquerade, these carry the traffic, and not their fallbacks.
//
// TestMeanwhile keeps flows open while their service changes. TestDirectServerReturn adds the ways of forwarding,
// and TestNetworks other links. TestRulesTogether has several kinds of rules at once, and uses source ports again.
//
// A [topology] has the machines of one mode and one [profile]. A [trial] runs one [combination] in it.
package matrix

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

var (
	strength = flag.Int("strength", 2, "cover every tuple of this many values: 2 for pairs, 3 for triples")
	only     = flag.String("only", "", "use only combinations with these values, such as native,outside,http,tls-name")
	patience = flag.Duration("patience", time.Minute, "how long to wait for an answer or a flow that must come")
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// always are combinations whose faults need more than two values to show. Every run has them.
var always = []combination{
	{tunnel, outside, nodePortThere, httpRule, ingress, ipv4, tcp, short, ethernet},
	{tunnel, containerThere, address, httpRule, ingress, ipv4, tcp, short, ethernet},
	{tunnel, outside, nodeAddress, nodeRule, ingress, ipv4, tcp, short, tun},
	{tunnel, outside, nodePortHere, noRule, ingress, ipv4, tcp, short, tun},
	{tunnel, outside, nodePortThere, noRule, ingress, ipv4, tcp, long, ethernet},
	{ipsec, outside, nodePortThere, httpRule, ingress, ipv4, tcp, short, ethernet},
	{ipsec, containerThere, address, httpRule, ingress, ipv4, tcp, long, ethernet},
	{ipsec, containerThere, address, httpRule, egress, ipv6, tcp, long, ethernet},
	{ipsec, containerThere, hostPort, allowRule, ingress, ipv4, tcp, long, ethernet},
	{ipsec, containerThere, nodeAddress, noRule, ingress, ipv6, udp, long, ethernet},
	{ipsecNodes, containerThere, nodeAddress, nodeRule, ingress, ipv4, tcp, long, ethernet},
	{ipsecNodes, containerThere, hostPort, denyRule, ingress, ipv6, udp, long, ethernet},
	{ipsecNodes, hostThere, nodeAddress, nodeRule, egress, ipv6, tcp, long, ethernet},
	{ipsecNodes, hostThere, nodePortHere, noRule, ingress, ipv4, udp, long, ethernet},
	{sockmap, containerHere, socketIP, allowRule, ingress, ipv4, tcp, long, ethernet},
	{sockmap, containerHere, address, allowRule, egress, ipv6, tcp, short, ethernet},
	{masquerade, containerHere, outsideAddress, allowRule, egress, ipv4, tcp, long, ethernet},
	{masquerade, containerThere, outsideAddress, allowRule, egress, ipv6, udp, long, ethernet},
	{tunnel, containerThere, hostPort, httpRule, ingress, ipv4, tcp, short, ethernet},
	{native, containerThere, hostPort, allowRule, ingress, ipv4, udp, long, ethernet},
	{tunnel, containerThere, nodeAddress, nodeRule, ingress, ipv4, tcp, short, ethernet},
	{tunnel, hostThere, hostPort, allowRule, ingress, ipv4, udp, long, ethernet},
	{adopted, containerThere, hostPort, allowRule, ingress, ipv6, tcp, short, ethernet},
	{adopted, outside, nodePortThere, httpRule, ingress, ipv4, tcp, short, ethernet},
	{adopted, outside, nodePortThere, cidrRule, ingress, ipv4, udp, long, ethernet},
}

// choose returns the combinations of a run.
func choose(only string, strength int) ([]combination, error) {
	if strength < 1 || strength > dimensionCount {
		return nil, fmt.Errorf("-strength: %d is not from 1 to %d", strength, dimensionCount)
	}
	all, err := candidatesOf(shortFlows(), only)
	return cover(all, strength, always...), err
}

// candidatesOf returns the combinations of a space. In a dimension of which only names values, it uses no others.
// It returns none if those are all for other spaces.
func candidatesOf(s space, only string) ([]combination, error) {
	all, elsewhere := s.combinations(), false
	words := strings.FieldsFunc(only, func(r rune) bool { return r == ',' })
	for d, values := range dimensions() {
		named := slices.DeleteFunc(slices.Clone(values), func(v value) bool { return !slices.Contains(words, string(v)) })
		if len(named) > 0 {
			elsewhere = elsewhere || !slices.ContainsFunc(named, func(v value) bool { return slices.Contains(s[d], v) })
			all = slices.DeleteFunc(all, func(c combination) bool { return !c.has(named...) })
			words = slices.DeleteFunc(words, func(w string) bool { return slices.Contains(named, value(w)) })
		}
	}
	switch {
	case len(words) > 0:
		return nil, fmt.Errorf("-only: %v is not among %v", words, dimensions())
	case len(all) == 0 && !elsewhere:
		return nil, fmt.Errorf("-only: no combination with %s makes sense; see senseless_test.go", only)
	}
	return all, nil
}

func TestCombinations(t *testing.T) {
	t.Parallel()
	chosen, err := choose(*only, *strength)
	if err != nil {
		t.Fatal(err)
	}
	runAll(t, profile{}, chosen)
}

// runAll runs combinations on hosts of a profile.
func runAll(t *testing.T, hosts profile, chosen []combination) {
	runEach(t, hosts, chosen, (*trial).run)
}

// runEach calls run for a trial of each combination, in one topology for each mode.
func runEach(t *testing.T, hosts profile, chosen []combination, run func(*trial)) {
	t.Logf("%d combinations", len(chosen))
	for _, mode := range modes {
		ofMode := slices.DeleteFunc(slices.Clone(chosen), func(c combination) bool { return !c.has(mode) })
		if len(ofMode) == 0 {
			continue
		}
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			w := newTopology(t, mode, hosts)
			for i, c := range ofMode {
				t.Run(c.String(), func(t *testing.T) { run(newTrial(t, w, c, i)) })
			}
		})
	}
}
