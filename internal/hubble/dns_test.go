package hubble

import (
	"testing"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// A refused name is a dropped request of layer 7, and the filters for DNS find it.
func TestRefusedName(t *testing.T) {
	t.Parallel()
	refused := flows.Flow{Count: 1, Key: flows.Key{
		Protocol: policy.ProtoUDP, Port: 53, Verdict: flows.Dropped, Reason: abi.PolicyDefaultDeny,
		Request: flows.Request{Protocol: flows.ProtocolDNS, Host: "api.example.com", QueryType: 28, RCode: 5},
	}}
	for _, c := range []struct {
		allow *flow.FlowFilter
		want  bool
	}{
		{&flow.FlowFilter{Protocol: []string{"DNS"}, Verdict: []flow.Verdict{flow.Verdict_DROPPED}}, true},
		{&flow.FlowFilter{Protocol: []string{"http"}}, false},
		{&flow.FlowFilter{EventType: []*flow.EventTypeFilter{{Type: typeRequest}}}, true},
		{&flow.FlowFilter{DnsQuery: []string{`^api\.example\.com\.$`}}, true},
		{&flow.FlowFilter{DnsQuery: []string{"other"}}, false},
		{&flow.FlowFilter{HttpStatusCode: []string{"5+"}}, false},
	} {
		got, err := newFilters([]*flow.FlowFilter{c.allow}, nil)
		if err != nil || got.match(nil, &refused) != c.want {
			t.Errorf("%v: %v, %v", c.allow, !c.want, err)
		}
	}
	if _, err := newFilters([]*flow.FlowFilter{{DnsQuery: []string{"("}}}, nil); err == nil {
		t.Error("an invalid expression is accepted")
	}
	c, err := newConverter(t.Context(), &Service{Config: Config{View: fsm.New("default").View}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	got := c.flow(&refused, eventTypes(&refused)[0])
	isDroppedRequest := got.Type == flow.FlowType_L7 && got.Verdict == flow.Verdict_DROPPED && got.L7.Type == flow.L7FlowType_REQUEST
	if !isDroppedRequest || got.L7.GetDns().Query != "api.example.com." || got.Summary != "DNS Query api.example.com. AAAA" {
		t.Errorf("%v", got)
	}
}
