package hubble

import (
	"net/netip"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// A filter is refused in both lists, or a flow passes it in exactly one of them.
func FuzzFilter(f *testing.F) {
	for _, filter := range []*flow.FlowFilter{
		{
			SourceIp: []string{"10.0.0.0/8", "::1"}, DestinationPod: []string{"shop/db"}, DestinationPort: []string{"80"}, Protocol: []string{"tcp"},
		},
		{SourceLabel: []string{"reserved:world, app notin (a,b)"}, NodeName: []string{"c/n*"}, SourceWorkload: []*flow.Workload{{Name: "web"}}},
		{
			HttpMethod: []string{"get"}, HttpPath: []string{"^/a"},
			HttpStatusCode: []string{"5+"}, HttpUrl: []string{"api"}, DnsQuery: []string{`\.io`},
		},
		{
			EventType: []*flow.EventTypeFilter{{Type: typeRequest}},
			TcpFlags:  []*flow.TCPFlags{{SYN: true}}, DestinationFqdn: []string{"*.example.com."},
		},
	} {
		encoded, err := proto.Marshal(filter)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(encoded)
	}
	view := fsm.New("c").View()
	f.Fuzz(func(t *testing.T, encoded []byte) {
		list := []*flow.FlowFilter{{}}
		if proto.Unmarshal(encoded, list[0]) != nil {
			return
		}
		allow, err := newFilters(list, nil)
		deny, denyErr := newFilters(nil, list)
		if (err == nil) != (denyErr == nil) {
			t.Fatalf("%v: to allow: %v; to deny: %v", list, err, denyErr)
		}
		if err != nil {
			return
		}
		c := &converter{cluster: "c", node: "n1", view: view, names: flows.NewNames("n1", view), labels: map[uint32][]string{}}
		for _, x := range []flows.Flow{{}, {Key: flows.Key{
			Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), SrcName: "shop/web-0", DstName: "shop/db-0",
			SrcIdentity: abi.IdentityWorldIPv4, Protocol: policy.ProtoTCP, Port: 80, Verdict: flows.Forwarded,
			Request: flows.Request{Protocol: "http/1.1", Method: "GET", Path: "/a", Host: "api", Status: 503},
		}}} {
			if allow.match(c, &x) == deny.match(c, &x) {
				t.Errorf("%v does the same in both lists with %+v", list, x)
			}
		}
	})
}
