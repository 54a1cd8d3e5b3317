package endpoint

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

// ownNetns is the network namespace of the test process, which always exists.
const ownNetns = "/proc/self/ns/net"

func request(name string) Spec {
	return Spec{Ref: fsm.EndpointRef{Name: name}, Netns: ownNetns, Labels: map[string]string{"app": name}}
}

func addrs(texts ...string) (out []netip.Addr) {
	for _, s := range texts {
		out = append(out, netip.MustParseAddr(s))
	}
	return out
}

func (n *testNode) add(t *testing.T, req Spec) (*fsm.Endpoint, bool) {
	t.Helper()
	ref, created, err := n.eps.Add(t.Context(), testlog.Actor, req)
	if err != nil {
		t.Fatal(err)
	}
	ep, ok := n.log.View().Endpoint(ref)
	if !ok {
		t.Fatalf("%v is not in the state", ref)
	}
	return ep, created
}

func TestAddOrdersItsSteps(t *testing.T) {
	n := newNode(t)
	ep, created := n.add(t, request("web"))
	if !created || ep.IPv4.String() != "10.9.0.2" || ep.IPv6.String() != "fd00:9::2" || ep.Incarnation != 1 {
		t.Errorf("created %t, %+v", created, ep)
	}
	if d := cmp.Diff([]string{"ensure", "activate"}, n.links.calls); d != "" {
		t.Error(d)
	}
	if !n.links.up[ep.HostInterface] || n.eps.Bindings.Of(n.log.View())[ep.ID] != 10 {
		t.Error("the interface is not up, or not bound to the endpoint")
	}
}

func TestAddTwiceChangesOnlyWhatDiffers(t *testing.T) {
	n := newNode(t)
	first, _ := n.add(t, request("web"))
	again, created := n.add(t, request("web"))
	if created || again.Revision != first.Revision {
		t.Errorf("created %t at revision %d, was at %d", created, again.Revision, first.Revision)
	}
	req := request("web")
	req.Labels["tier"] = "front"
	relabelled, created := n.add(t, req)
	if created || relabelled.Labels["tier"] != "front" || relabelled.Incarnation != first.Incarnation || relabelled.IPv4 != first.IPv4 {
		t.Errorf("created %t, %+v", created, relabelled)
	}
	req.MTU = 1400
	n.add(t, req)
	if mtu := n.links.mtu[first.HostInterface]; mtu != 1400 {
		t.Errorf("MTU %d, want the one asked for", mtu)
	}
	// A repair after a restart uses it too, and a change of labels keeps it.
	if err := n.eps.SetLabels(t.Context(), testlog.Actor, first.Ref, map[string]string{"tier": "back"}, nil); err != nil {
		t.Fatal(err)
	}
	if now, _ := n.log.View().Endpoint(first.Ref); n.eps.specOf(now).MTU != 1400 || now.Labels["tier"] != "back" {
		t.Errorf("%+v: MTU %d, want the one asked for", now, n.eps.specOf(now).MTU)
	}
	req.MTU, req.BigTCP = 0, true
	if now, _ := n.add(t, req); n.eps.specOf(now).MTU != 1500 || !n.eps.specOf(now).BigTCP4 {
		t.Errorf("without a requested MTU: %+v", n.eps.specOf(now))
	}
	req.Addresses = addrs("10.9.0.77")
	_, _, err := n.eps.Add(t.Context(), testlog.Actor, req)
	if !errors.Is(err, ErrExists) {
		t.Errorf("another address: %v", err)
	}
}

func TestFailedAddLeavesNothing(t *testing.T) {
	n := newNode(t)
	n.add(t, Spec{Ref: fsm.EndpointRef{Name: "first"}, Netns: ownNetns, Addresses: addrs("10.9.0.50")})
	for name, tt := range map[string]struct {
		spoil func()
		req   Spec
		want  error
	}{
		"no namespace":        {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: "/nowhere"}, ErrInvalid},
		"no name":             {func() {}, Spec{Netns: ownNetns}, ErrInvalid},
		"address in use":      {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: ownNetns, Addresses: addrs("10.9.0.50")}, ErrExists},
		"reserved address":    {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: ownNetns, Addresses: addrs("240.0.0.1")}, ErrInvalid},
		"two of one family":   {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: ownNetns, Addresses: addrs("10.9.0.51", "10.9.0.52")}, ErrInvalid},
		"no unicast address":  {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: ownNetns, Addresses: addrs("224.0.0.1")}, ErrInvalid},
		"machine refuses":     {func() { n.links.fail["ensure"] = errors.New("no room") }, request("x"), ErrRefused},
		"state refuses":       {func() {}, Spec{Ref: fsm.EndpointRef{Name: "Not A Name"}, Netns: ownNetns}, ErrRefused},
		"port without number": {func() {}, Spec{Ref: fsm.EndpointRef{Name: "x"}, Netns: ownNetns, NamedPorts: []fsm.NamedPort{{Name: "http"}}}, ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			tt.spoil()
			defer clear(n.links.fail)
			_, _, err := n.eps.Add(t.Context(), testlog.Actor, tt.req)
			if !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
			// Only the interfaces of the first endpoint and of the node itself remain.
			if len(n.links.have) != 1 || len(n.eps.Bindings.Of(n.log.View())) != 2 || len(n.eps.addresses.held) != 0 {
				t.Errorf("left behind: interfaces %v, held addresses %v", n.links.have, n.eps.addresses.held)
			}
		})
	}
}

func TestAddThatIsRecordedIsMendedNotUndone(t *testing.T) {
	n := newNode(t)
	n.links.fail["activate"] = errors.New("interrupted")
	ref, _, err := n.eps.Add(t.Context(), testlog.Actor, request("web"))
	if !errors.Is(err, ErrIncomplete) || !strings.Contains(err.Error(), "add it again") {
		t.Fatalf("got %v", err)
	}
	if s := n.eps.State(ref); s == Ready {
		t.Error("state is ready")
	}
	clear(n.links.fail)
	ep, created := n.add(t, request("web"))
	if created || !n.links.up[ep.HostInterface] || n.eps.State(ref) != Ready {
		t.Errorf("created %t, state %s", created, n.eps.State(ref))
	}
}

func TestDelete(t *testing.T) {
	n := newNode(t)
	ep, _ := n.add(t, request("web"))
	for _, want := range []bool{true, false} {
		deleted, err := n.eps.Delete(t.Context(), testlog.Actor, ep.Ref)
		if err != nil || deleted != want {
			t.Fatalf("deleted %t, %v; want %t", deleted, err, want)
		}
	}
	if len(n.links.have) != 0 || len(n.eps.Bindings.ifindex) != 0 {
		t.Errorf("left behind: %v, %v", n.links.have, n.eps.Bindings.ifindex)
	}
	again, created := n.add(t, request("web"))
	if !created || again.IPv4 == ep.IPv4 {
		t.Errorf("created %t with address %s, which should rest", created, again.IPv4)
	}
}

func TestSetLabels(t *testing.T) {
	n := newNode(t)
	ep, _ := n.add(t, request("web"))
	if err := n.eps.SetLabels(t.Context(), testlog.Actor, ep.Ref, map[string]string{"tier": "front"}, []string{"app"}); err != nil {
		t.Fatal(err)
	}
	got, _ := n.log.View().Endpoint(ep.Ref)
	if d := cmp.Diff(map[string]string{"tier": "front"}, got.Labels); d != "" {
		t.Error(d)
	}
	head, _ := n.log.Head()
	if err := n.eps.SetLabels(t.Context(), testlog.Actor, ep.Ref, map[string]string{"tier": "front"}, nil); err != nil {
		t.Fatal(err)
	}
	if now, _ := n.log.Head(); now != head {
		t.Error("an empty change made an event")
	}
	if err := n.eps.SetLabels(t.Context(), testlog.Actor, ep.Ref, map[string]string{"a": "b"}, []string{"a"}); !errors.Is(err, ErrInvalid) {
		t.Errorf("set and removed: %v", err)
	}
}

func TestAddsAtOnceGetTheirOwnAddresses(t *testing.T) {
	n := newNode(t)
	const count = 40
	var wg sync.WaitGroup
	errs := make([]error, count)
	for i := range count {
		wg.Go(func() { _, _, errs[i] = n.eps.Add(context.Background(), testlog.Actor, request(fmt.Sprintf("e%d", i))) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for ep := range n.log.View().Endpoints() {
		seen[ep.IPv4.String()], seen[ep.IPv6.String()] = true, true
	}
	if len(seen) != 2*count {
		t.Errorf("%d addresses for %d endpoints", len(seen), count)
	}
}

func TestRecoverAfterACrash(t *testing.T) {
	n := newNode(t)
	intact, _ := n.add(t, request("whole"))
	lost, _ := n.add(t, request("lost"))
	// The endpoint lost has lost its interface. For vvstale, a crash came before its event.
	delete(n.links.have, lost.HostInterface)
	n.links.have["vvstale"] = 99
	n.links.have["eth7"] = 100 // not made by us, according to its name
	n.links.fail["ensure"] = errors.New("its container is gone")
	n.links.calls = nil
	n.restart()
	if err := n.eps.Adopt(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.eps.Recover(t.Context())
	if n.eps.State(intact.Ref) != Ready || !strings.Contains(n.eps.State(lost.Ref), "its container is gone") {
		t.Errorf("states: %q, %q", n.eps.State(intact.Ref), n.eps.State(lost.Ref))
	}
	if _, ok := n.links.have["vvstale"]; ok {
		t.Error("the stale interface is still there")
	}
	if _, ok := n.links.have["eth7"]; !ok {
		t.Error("an interface that is not ours was removed")
	}
	if slices.Contains(n.links.calls[:1], "ensure") {
		t.Error("an intact interface was created again")
	}
}

func TestStatesHaveFewWords(t *testing.T) {
	n := newNode(t)
	ref := func(name string) fsm.EndpointRef { return fsm.EndpointRef{Namespace: "default", Name: name} }
	for name, state := range map[string]string{
		"a": "not activated: no route to the host", "b": "no interface: vv12 is gone",
		"c": "disconnected, but still recorded: log: no space left", "d": "upside down", "e": Ready,
	} {
		n.eps.setState(ref(name), state)
	}
	want := map[fsm.EndpointRef]string{ref("a"): "not-activated", ref("b"): "no-interface", ref("c"): "disconnected", ref("d"): "invalid"}
	if got := n.eps.Unready(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Each node numbers its own endpoints.
func TestNameOfIsOfThisNode(t *testing.T) {
	n := newNode(t)
	far := cluster.NewFacts(cluster.FactsConfig{Log: n.log, View: n.log.View, Cluster: testlog.Cluster, Node: "n2"})
	for _, e := range []*eventpb.Event{
		{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n2"}}},
		{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: "a", Name: "far"}, Incarnation: 1, Node: "n2", Addresses: [][]byte{{10, 8, 0, 2}}, Mac: []byte{2, 0, 0, 0, 0, 1},
		}}},
	} {
		if _, err := far.Append(t.Context(), testlog.Actor, e); err != nil {
			t.Fatal(err)
		}
	}
	other, _ := n.log.View().Endpoint(fsm.EndpointRef{Namespace: "a", Name: "far"})
	ep, _ := n.add(t, request("web"))
	if other.ID != ep.ID {
		t.Fatalf("ids %d and %d: the test needs equal ones", other.ID, ep.ID)
	}
	if got := n.eps.NameOf(ep.ID); got != "default/web" || n.eps.NameOf(ep.ID+1) != "" {
		t.Errorf("got %q", got)
	}
}

// The DNS proxy knows an endpoint by its name and incarnation.
func TestNoIncarnationIsUsedTwice(t *testing.T) {
	n := newNode(t)
	var last uint64
	for range 3 {
		ep, _ := n.add(t, request("web"))
		if ep.Incarnation <= last {
			t.Errorf("incarnation %d follows %d", ep.Incarnation, last)
		}
		last = ep.Incarnation
		if _, err := n.eps.Delete(t.Context(), testlog.Actor, ep.Ref); err != nil {
			t.Fatal(err)
		}
		n.restart()
	}
}
