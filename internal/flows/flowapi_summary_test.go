package flows

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
)

var summaryRow = Flow{
	Key: Key{
		Src:     netip.MustParseAddr("10.0.0.1"),
		SrcName: "shop/web-0",
		Dst:     netip.MustParseAddr("192.0.2.77"),
		Port:    8085,
		Request: Request{Protocol: "HTTP/1.1", Method: "GET", Host: "a.example", Path: "/orders/4711"},
	},
	Spread: Spread{
		Varies:    VariesSrc | VariesDst | VariesPort | VariesPathIDs | VariesHost,
		SrcBits:   24,
		DstBits:   24,
		FirstPort: 8080,
		LastPort:  8090,
	},
}

func TestARowDoesNotShowItsExample(t *testing.T) {
	got := FlowProto("n1", &summaryRow)
	shows := func(part string) bool { return strings.Contains(got.String(), part) }
	if slices.ContainsFunc([]string{"10.0.0.1", "web-0", "2.77", "8085", "4711", "a.example"}, shows) {
		t.Errorf("the example is in %v", got)
	}
	for _, want := range []string{"shop/web", "192.0.2.0/24", "8080", "8090", "/orders/*", "varies"} {
		if !shows(want) {
			t.Errorf("%q is not in %v", want, got)
		}
	}
}

func TestAFilterSelectsARowThatMayMatch(t *testing.T) {
	exact := Flow{Key: summaryRow.Key}
	for filter, want := range map[*varvev1.FlowFilter]bool{
		{FromPods: []string{"shop/web-1"}}: true,
		{FromPods: []string{"shop/db-0"}}:  false,
		{Ips: []string{"10.0.0.2"}}:        true,
		{ToIps: []string{"192.0.2.1"}}:     true,
		{ToIps: []string{"192.0.3.0/24"}}:  false,
		{Ports: []uint32{8090}}:            true,
		{Ports: []uint32{8091}}:            false,
		{HttpPaths: []string{"/orders/5"}}: true,
		{HttpMethods: []string{"PUT"}}:     false,
		{DnsQueries: []string{"example"}}:  false,
	} {
		keep, err := newFlowFilter(fsm.View{}, filter)
		if err != nil || keep.match(&summaryRow) != want || keep.match(&exact) {
			t.Errorf("%v: %v; want %t for the row, and false for its example", filter, err, want)
		}
	}
}
