package hubble

import (
	"testing"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

func TestLaterPacketsAreNoSYN(t *testing.T) {
	t.Parallel()
	c, err := newConverter(t.Context(), &Service{Config: Config{View: fsm.New("default").View}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	onlySYN, err := newFilters([]*flow.FlowFilter{{TcpFlags: []*flow.TCPFlags{{SYN: true}}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for key, syn := range map[flows.Key]bool{
		{Reason: abi.PolicyDefaultDeny}:                  true,
		{Reason: abi.PolicyDefaultDeny, Untracked: true}: false,
		{Reason: abi.PolicyRevoked}:                      false,
	} {
		key.Protocol, key.Verdict = policy.ProtoTCP, flows.Dropped
		f := &flows.Flow{Key: key}
		got := c.flow(f, eventTypes(f)[0])
		if got.L4.GetTCP().Flags.SYN != syn || (got.IsReply != nil) != syn || onlySYN.match(nil, f) != syn {
			t.Errorf("%v, want a SYN: %v", got, syn)
		}
	}
}

func TestDestinationServiceIsTheDialledOne(t *testing.T) {
	t.Parallel()
	c, err := newConverter(t.Context(), &Service{Config: Config{View: fsm.New("default").View}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	f := &flows.Flow{Key: flows.Key{Dialled: flows.Dialled{Service: "shop/web", Port: 80}}}
	if got := c.flow(f, eventTypes(f)[0]).DestinationService; got.GetNamespace() != "shop" || got.GetName() != "web" {
		t.Errorf("destination_service: %v", got)
	}
	for service, want := range map[string]bool{"shop/web": true, "shop/": true, "web": false, "shop/db": false} {
		only, err := newFilters([]*flow.FlowFilter{{DestinationService: []string{service}}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if only.match(c, f) != want || only.match(c, new(flows.Flow)) {
			t.Errorf("the filter %s: want %t, and false without a Service", service, want)
		}
	}
}
