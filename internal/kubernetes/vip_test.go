package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// edgeStation is a station that handles its kinds in the follower's order.
type edgeStation struct {
	*station
	ordered []*source
}

func newEdgeStation(t *testing.T, c VIPSettings) *edgeStation {
	t.Helper()
	s := &edgeStation{station: newStation(t)}
	s.restart(c)
	return s
}

// restart makes a follower that has no lists yet.
func (s *edgeStation) restart(c VIPSettings) {
	s.Edge, s.ordered = c, nil
	for _, k := range s.kinds(policyKinds, newReporter(s.Client, s.Logger)) {
		s.sources[k.name] = newSource(s.Context(), k, s.log.View, func() {})
		s.ordered = append(s.ordered, s.sources[k.name])
		if k.off {
			s.sources[k.name].watch(s.Context(), slog.New(slog.DiscardHandler))
		}
	}
}

func (s *edgeStation) list(kind string, objects ...any) {
	s.Helper()
	if err := s.sources[kind].Replace(objects, ""); err != nil {
		s.Fatal(err)
	}
	s.settle()
}

func (s *edgeStation) settle() {
	s.Helper()
	if err := s.catchUp(s.Context(), s.ordered, 1, true); err != nil {
		s.Fatal(err)
	}
}

func (s *edgeStation) pools() string {
	var names []string
	for p := range s.log.View().VIPConfigs(eventpb.EdgeKind_ADDRESS_POOL) {
		names = append(names, p.Set.Ref.Name)
	}
	return strings.Join(names, " ")
}

func (s *edgeStation) wantAddresses(name, want string) {
	s.Helper()
	x, ok := s.log.View().Service(fsm.ServiceRef{Namespace: "shop", Name: name})
	if !ok || fmt.Sprint(x.LoadBalancerIPs) != want {
		s.Errorf("service %s is %+v, want the addresses %s", name, x, want)
	}
}

func (s *edgeStation) wantFinding(pool, want string) {
	s.Helper()
	if f := s.sources[poolsName].wanted(pool).object.finding.Load(); f == nil || !strings.HasPrefix(f.message, want) {
		s.Errorf("pool %s has the finding %v, want %q", pool, f, want)
	}
}

func poolObject(t *testing.T, name string, created int64, cidr string) *unstructured.Unstructured {
	o := manifestOf(t, "cilium.io/v2", "CiliumLoadBalancerIPPool", name, `spec: {blocks: [{cidr: `+cidr+`}]}`)
	o.SetNamespace("")
	o.SetCreationTimestamp(metav1.NewTime(time.Unix(created, 0)))
	return o
}

func balancerObject(t *testing.T, name string, number int, spec, ingress string) any {
	return manifestOf(t, "v1", "Service", name,
		fmt.Sprintf(`spec: {type: LoadBalancer, clusterIP: 10.96.0.%d, ports: [{port: 80}], %s}, status: {loadBalancer: {ingress: [%s]}}`,
			number, spec, ingress))
}

func TestNoServiceIsRenumbered(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{Pools: true})
	// As a version left it that did not record the class.
	s.list("services", balancerObject(t, "foreign", 9, "", ""))

	s.restart(VIPSettings{Pools: true})
	s.list(poolsName, poolObject(t, "lan", 1, "198.51.100.0/29"))
	if got := s.pools(); got != "" {
		t.Fatalf("the log has the pools %q before the list of Services", got)
	}
	services := []any{
		balancerObject(t, "foreign", 9, "loadBalancerClass: example.org/other", ""),
		balancerObject(t, "a-new", 1, "", ""), balancerObject(t, "z-has", 2, "", "{ip: 198.51.100.0}"),
	}
	s.list("services", services...)
	s.wantAddresses("foreign", "[]")
	s.wantAddresses("z-has", "[198.51.100.0]")
	s.wantAddresses("a-new", "[198.51.100.1]")

	// A log from an archive has the pool, but lacks the newest Services.
	s.restart(VIPSettings{Pools: true})
	s.list("services", append(services, balancerObject(t, "b-new", 3, "", ""),
		balancerObject(t, "x-asks", 4, "loadBalancerIP: 198.51.100.3", ""), balancerObject(t, "y-has", 5, "", "{ip: 198.51.100.2}"))...)
	s.wantAddresses("y-has", "[198.51.100.2]")
	s.wantAddresses("x-asks", "[198.51.100.3]")
	s.wantAddresses("b-new", "[198.51.100.4]")
}

func TestAPoolThatOverlapsWaitsOutsideOfTheLog(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{Pools: true})
	s.list("services")
	before := s.log.View().Revision()
	older, newer := poolObject(t, "z-older", 1, "198.51.100.0/28"), poolObject(t, "a-newer", 2, "198.51.100.0/24")
	s.list(poolsName, newer, older, poolObject(t, "node", 3, "192.0.2.0/24"))
	s.settle()
	if head, _ := s.log.Head(); s.pools() != "z-older" || head != before+1 {
		t.Fatalf("the log has the pools %q, after %d records", s.pools(), head-before)
	}
	s.wantFinding("a-newer", "not in force: pool/a-newer: spec.blocks[0]: ")
	if err := s.sources[poolsName].Delete(older); err != nil {
		t.Fatal(err)
	}
	s.settle()
	s.list(poolsName, poolObject(t, "a-newer", 2, "nonsense"))
	s.wantFinding("a-newer", "the previous version stays in force: spec.blocks[0].cidr")
	if got := s.pools(); got != "a-newer" {
		t.Errorf("the log has the pools %q", got)
	}
}

func TestSwitchesTakeOnlyWhatCameFromKubernetes(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{Pools: true, NeedsClass: true})
	own := &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: "own"}, Pool: &eventpb.AddressPool{}}
	if _, err := log.AppendOne(t.Context(), s.log, &eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: testlog.Actor},
		Origin:  &eventpb.Origin{Cluster: testlog.Cluster, Node: testlog.Node},
		Payload: &eventpb.Event_EdgeSet{EdgeSet: own},
	}); err != nil {
		t.Fatal(err)
	}
	s.list("services", balancerObject(t, "plain", 1, "", ""), balancerObject(t, "classed", 2, "loadBalancerClass: io.cilium/l2-announcer", ""))
	s.list(poolsName, poolObject(t, "lan", 1, "198.51.100.0/29"))
	s.wantAddresses("plain", "[]")
	s.wantAddresses("classed", "[198.51.100.0]")

	s.restart(VIPSettings{Pools: true})
	s.list("services", balancerObject(t, "plain", 1, "", ""))
	if got := s.pools(); got != "lan own" {
		t.Errorf("without a list of pools the log has %q", got)
	}
	s.restart(VIPSettings{})
	s.list("services", balancerObject(t, "plain", 1, "", ""))
	if got := s.pools(); got != "own" {
		t.Errorf("with pools switched off the log has %q", got)
	}
}

// olderNodes refuses the events that contain a text, as a leader does while some node cannot read them.
type olderNodes struct {
	Log
	unreadable string
}

func (l olderNodes) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	if slices.ContainsFunc(events, func(e *eventpb.Event) bool { return strings.Contains(e.String(), l.unreadable) }) {
		return nil, fmt.Errorf("%w: node n2 cannot read it", log.ErrInvalid)
	}
	return l.Log.Append(ctx, events...)
}

func TestAPoolWaitsForAnUpgradeAndStopsNothing(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{Pools: true})
	s.Log = olderNodes{s.log, "edge_set"}
	s.list("services")
	s.list(poolsName, poolObject(t, "lan", 1, "198.51.100.0/29"))
	s.list(podsName, pod("web", "u1", nil))
	s.wantFinding("lan", "not in force: this version waits until the upgrade is finished")
	s.Log = s.log
	s.release(time.Now().Add(time.Hour))
	if s.settle(); s.pools() != "lan" || s.workload("web") == nil {
		t.Errorf("the log has the pools %q, and the pod %v", s.pools(), s.workload("web"))
	}
}

func TestStatusIsWrittenOnlyForTheVersionInTheLog(t *testing.T) {
	t.Parallel()
	s := newEdgeStation(t, VIPSettings{Pools: true})
	w := s.newStatusWriter(s.ordered)
	writes := func() bool {
		w.afterCatchUp(nil)
		return w.updateFor(t.Context(), w.agreed.Load(), s.sources["services"].wanted("shop/web")) != nil
	}
	s.list("services", balancerObject(t, "web", 1, "", ""))
	if s.list(poolsName); writes() {
		t.Error("a status is written without a pool")
	}
	if s.list(poolsName, poolObject(t, "lan", 1, "198.51.100.0/29")); !writes() {
		t.Error("no status is written")
	}
	if err := s.sources["services"].Update(balancerObject(t, "web", 1, "loadBalancerIP: 198.51.100.5", "")); err != nil {
		t.Fatal(err)
	}
	if writes() {
		t.Error("a status is written for a version that the log lacks")
	}
}

func TestIngressKeepsTheEntriesOfOthers(t *testing.T) {
	t.Parallel()
	proxy, vip := new(corev1.LoadBalancerIPModeProxy), new(corev1.LoadBalancerIPModeVIP)
	addresses := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
	got, changed := ingressWith([]corev1.LoadBalancerIngress{
		{Hostname: "a.example"}, {IP: "192.0.2.7", IPMode: proxy}, {IP: "192.0.2.8", IPMode: vip},
		{IP: "192.0.2.9", IPMode: vip, Hostname: "b.example"}, {IP: "192.0.2.1", IPMode: vip},
	}, addresses)
	want := []corev1.LoadBalancerIngress{
		{Hostname: "a.example"}, {IP: "192.0.2.7", IPMode: proxy}, {Hostname: "b.example"}, {IP: "192.0.2.1", IPMode: vip}, {IP: "2001:db8::1"},
	}
	if diff := cmp.Diff(want, got); diff != "" || !changed {
		t.Errorf("changed is %t (-want +got):\n%s", changed, diff)
	}
	if _, changed := ingressWith(got, addresses); changed {
		t.Error("the result is changed again")
	}
}
