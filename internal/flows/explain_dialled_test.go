package flows

import (
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func (r *recording) setService(name, clusterIP string, nodePort uint32) {
	r.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref:        &eventpb.ServiceRef{Namespace: "shop", Name: name},
		Type:       eventpb.ServiceType_NODE_PORT,
		ClusterIps: [][]byte{netip.MustParseAddr(clusterIP).AsSlice()},
		Ports:      []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: 80, TargetPort: 8080, NodePort: nodePort}},
	}}})
}

func TestAFlowHasTheServiceThatWasDialled(t *testing.T) {
	r := newRecording(t)
	at := netip.MustParseAddrPort
	flowOf := func(reason abi.Reason, dst, dialled netip.AddrPort) Flow {
		e := datapath.Event{Type: abi.EventDrop, Reason: reason, SinceBoot: time.Hour, Protocol: policy.ProtoTCP, Dialled: dialled}
		e.Src, e.Dst, e.DstPort = netip.MustParseAddr("203.0.113.7"), dst.Addr(), dst.Port()
		if reason == abi.Forwarded {
			e.Type = abi.EventNewFlow
		}
		f, _ := r.Explain(e).Flow()
		return f
	}
	backend, none := at("10.0.0.2:8080"), netip.AddrPort{}
	if got := flowOf(abi.Forwarded, backend, at("10.96.0.1:80")).Dialled; got != (Dialled{}) {
		t.Errorf("before the Service exists: %+v", got)
	}
	r.setService("web", "10.96.0.1", 30080)
	r.setService("cart", "10.96.0.2", 30081)
	web, cart := Dialled{"shop/web", 80}, Dialled{"shop/cart", 80}
	for _, c := range []struct {
		name         string
		reason       abi.Reason
		dst, dialled netip.AddrPort
		want         Dialled
	}{
		{"cluster IP", abi.Forwarded, backend, at("10.96.0.1:80"), web},
		{"the same backend", abi.PolicyDefaultDeny, backend, at("10.96.0.2:80"), cart},
		{"node port", abi.Forwarded, backend, at("192.0.2.1:30080"), web},
		{"the backend itself", abi.Forwarded, backend, none, Dialled{}},
		{"refused", abi.NoBackend, at("10.96.0.2:80"), none, cart},
		{"refused at a node port", abi.NoBackend, at("192.0.2.1:30080"), none, web},
		{"masqueraded to a port of that number", abi.NATFull, at("198.51.100.9:30080"), none, Dialled{}},
		{"another port", abi.NoService, at("10.96.0.1:30080"), none, Dialled{}},
	} {
		if got := flowOf(c.reason, c.dst, c.dialled).Dialled; got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
	if got := flowOf(abi.NoBackend, at("10.96.0.2:80"), none).SrcIdentity; got != abi.IdentityWorldIPv4 {
		t.Errorf("a refused client outside has the identity %d", got)
	}
}
