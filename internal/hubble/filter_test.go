package hubble

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// The filters that `hubble observe` sends for its flags must find the right flows.
func TestFilters(t *testing.T) {
	query := flows.Flow{Key: flows.Key{
		Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), SrcName: "shop/web-0", DstName: "shop/db-0", Protocol: policy.ProtoTCP, Port: 5432,
		Verdict: flows.Dropped,
	}}
	for _, c := range []struct {
		flags       string
		allow, deny []*flow.FlowFilter
		want        bool
		err         string
	}{
		{flags: "", want: true},
		{flags: "--port 5432", allow: []*flow.FlowFilter{{SourcePort: []string{"5432"}}, {DestinationPort: []string{"5432"}}}, want: true},
		{flags: "--port 80", allow: []*flow.FlowFilter{{SourcePort: []string{"80"}}, {DestinationPort: []string{"80"}}}},
		{flags: "--not --port 5432", deny: []*flow.FlowFilter{{SourcePort: []string{"5432"}}, {DestinationPort: []string{"5432"}}}},
		{flags: "--from-port 5432", allow: []*flow.FlowFilter{{SourcePort: []string{"5432"}}}, err: "source_port"},
		{flags: "--pod shop/db", allow: []*flow.FlowFilter{{SourcePod: []string{"shop/db"}}, {DestinationPod: []string{"shop/db"}}}, want: true},
		{flags: "--to-pod shop/web", allow: []*flow.FlowFilter{{DestinationPod: []string{"shop/web"}}}},
		{flags: "--verdict FORWARDED", allow: []*flow.FlowFilter{{Verdict: []flow.Verdict{flow.Verdict_FORWARDED}}}},
		{flags: "--ip 10.0.0.0/8", allow: []*flow.FlowFilter{{SourceIp: []string{"10.0.0.0/8"}}, {DestinationIp: []string{"10.0.0.0/8"}}}, want: true},
		{flags: "--http-status 500", allow: []*flow.FlowFilter{{HttpStatusCode: []string{"500"}}}},
		{flags: "--http-status 50", allow: []*flow.FlowFilter{{HttpStatusCode: []string{"50"}}}, err: "http_status"},
		{flags: "--http-header a:b", allow: []*flow.FlowFilter{{HttpHeader: []*flow.HTTPHeader{{Key: "a", Value: "b"}}}}, err: "http_header"},
	} {
		got, err := newFilters(c.allow, c.deny)
		switch {
		case c.err != "":
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: the error is %v", c.flags, err)
			}
		case err != nil:
			t.Errorf("%s: %v", c.flags, err)
		case got.match(nil, &query) != c.want:
			t.Errorf("%s: matches is %v", c.flags, !c.want)
		}
	}
}

// Filters for HTTP must find a request, and the converted flow must be readable for Hubble's clients.
func TestRequests(t *testing.T) {
	get := flows.Flow{Count: 2, LatencyNS: 4e6, Key: flows.Key{
		Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), Protocol: policy.ProtoTCP, Port: 80, Verdict: flows.Forwarded,
		Request: flows.Request{Protocol: "http/1.1", Method: "GET", Path: "/orders/1", Host: "api", Status: 503},
	}}
	for _, c := range []struct {
		flags string
		allow *flow.FlowFilter
		want  bool
	}{
		{"--http-method get", &flow.FlowFilter{HttpMethod: []string{"get"}}, true},
		{"--http-method POST", &flow.FlowFilter{HttpMethod: []string{"POST"}}, false},
		{"--http-status 5+ --http-path ^/orders/", &flow.FlowFilter{HttpStatusCode: []string{"5+"}, HttpPath: []string{"^/orders/"}}, true},
		{"--http-status 50+ --http-path ^/users/", &flow.FlowFilter{HttpStatusCode: []string{"50+"}, HttpPath: []string{"^/users/"}}, false},
		{"--http-status 4+", &flow.FlowFilter{HttpStatusCode: []string{"4+"}}, false},
		{"--http-url api/orders", &flow.FlowFilter{HttpUrl: []string{"api/orders"}}, true},
		{"--type l7 --protocol http", &flow.FlowFilter{EventType: []*flow.EventTypeFilter{{Type: typeRequest}}, Protocol: []string{"http"}}, true},
		{"--type policy-verdict", &flow.FlowFilter{EventType: []*flow.EventTypeFilter{{Type: typeVerdict}}}, false},
	} {
		got, err := newFilters([]*flow.FlowFilter{c.allow}, nil)
		if err != nil || got.match(nil, &get) != c.want {
			t.Errorf("%s: %v, %v", c.flags, !c.want, err)
		}
	}
	if l7 := layer7(&get); l7.GetHttp().Url != "http://api/orders/1" || l7.GetHttp().Code != 503 || l7.LatencyNs != 2e6 || l7.Type != flow.L7FlowType_RESPONSE {
		t.Errorf("%v", l7)
	}
}
