package audit

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func TestPingsToAnnouncedAddresses(t *testing.T) {
	const (
		outside = "203.0.113.7 192.0.2.80 8/icmp"
		inside  = "web 192.0.2.80 8/icmp"
		edge    = `{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: p}, spec: {blocks: [{start: 192.0.2.80}]}}
---
{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {loadBalancerIPs: true}}
---
`
	)
	for _, c := range []struct {
		owner, fields, policy, question string
		want                            verdict.Result
	}{
		{"two", "", "", outside, verdict.ResultAllowed},
		{"two", "", "", inside, verdict.ResultAllowed},
		{"two", "", "", "203.0.113.7 192.0.2.80 13/icmp", verdict.ResultNoPort},
		{"", "", "", outside, verdict.ResultNoPort},
		{"one", "", "", inside, verdict.ResultNoPort},
		{"two", "", webEgress("egress: [{toEntities: [cluster]}]"), inside, verdict.ResultPolicy},
		{"two", ", loadBalancerSourceRanges: [203.0.113.0/24]", "", outside, verdict.ResultAllowed},
		{"two", ", loadBalancerSourceRanges: [203.0.113.0/24]", "", inside, verdict.ResultSourceRange},
		{"two", ", externalTrafficPolicy: Local", "", outside, verdict.ResultAllowed},
		{"one", ", externalTrafficPolicy: Local", "", outside, verdict.ResultNoLocalBackend},
	} {
		m := shop(t)
		m.serve(
			edge + dbService("type: LoadBalancer, clusterIP: 10.96.0.50, selector: {far: 'yes'}, ports: [{port: 80, nodePort: 30080}]"+c.fields),
		)
		move := &eventpb.AddressMove{Node: c.owner, Addresses: [][]byte{netip.MustParseAddr("192.0.2.80").AsSlice()}}
		m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{
			Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{move}}},
		}))
		if c.policy != "" {
			m.apply(c.policy)
		}
		a, err := (&Auditor{Past: m}).Answer(t.Context(), dialled(t, c.question), m.Newest())
		if err != nil {
			t.Fatal(err)
		}
		if a.Result != c.want {
			t.Errorf("%+v: %s: %s", c, a.Result, finding.Text(a.Conclusion...))
		}
	}
}
