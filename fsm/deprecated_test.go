package fsm_test

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const isolateAll = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p}, spec: {endpointSelector: {}, ingress: [{}]}}`

var isolateAllRef = policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "p"}

func TestDeprecatedSuppose(t *testing.T) {
	s := fsm.New("default").View().Excerpt(nil, func(policy.Ref) bool { return true })
	if err := s.Suppose(&eventpb.PolicySet{}); err == nil {
		t.Error("a policy without a name is accepted")
	}
	if err := s.Suppose(testevent.Policies(t, isolateAll)[0].GetPolicySet()); err != nil {
		t.Fatal(err)
	}
	if p, ok := s.View().Policy(isolateAllRef); !ok || p.Revision != 0 || p.Set.GetRef().GetName() != "p" {
		t.Errorf("supposed policy: %+v", p)
	}
	s.SupposeNot(isolateAllRef)
	if _, ok := s.View().Policy(isolateAllRef); ok {
		t.Error("the policy is still there")
	}
}

func TestDeprecatedRestoring(t *testing.T) {
	from, to := fsm.New("default"), fsm.New("default")
	testevent.Writer{T: t, Cluster: "default", State: from}.Admin(testevent.Policies(t, isolateAll)...)
	for _, e := range from.View().Restoring("r1", 1000) {
		_, r := (testevent.Writer{T: t, Cluster: "default", State: to}).Try(eventpb.Role_ROLE_RESTORER, "n1", e)
		if r.Outcome != log.OutcomeApplied {
			t.Fatal(r)
		}
	}
	if _, ok := to.View().Policy(isolateAllRef); !ok {
		t.Error("the policy is not restored")
	}
}

func TestDeprecatedDNSName(t *testing.T) {
	s := fsm.New("default")
	before := s.View()
	observed := &eventpb.DnsObserved{
		Node: "n1", Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: 1, Name: "example.org.",
		Addresses: []*eventpb.DnsAddress{{Address: []byte{192, 0, 2, 1}, ExpiresUnixNs: 1000}},
	}
	testevent.Writer{T: t, Cluster: "default", State: s}.Node("n1", testevent.Node("n1"), testevent.Endpoint("n1", "web", 5),
		&eventpb.Event{JournalSeq: 1, Payload: &eventpb.Event_DnsObserved{DnsObserved: observed}})
	changes, _ := s.View().ChangesSince(before)
	var names []string
	for _, c := range changes {
		if c.DNSName() != "" {
			names = append(names, c.Endpoint().Name+" "+c.DNSName())
		}
	}
	if !slices.Equal(names, []string{"web example.org."}) {
		t.Errorf("names %q in %d changes", names, len(changes))
	}
}
