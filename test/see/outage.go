package main

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The times of a busy cluster, after the change that blocks team-03/db.
const (
	firstLookup  = time.Minute
	deployment   = 6 * time.Minute
	secondLookup = 20 * time.Minute
	deletion     = 21 * time.Minute
	typo         = 23 * time.Minute
	lockdown     = 30 * time.Minute
	sourceRange  = 36 * time.Minute
)

// Addresses of a busy cluster.
var (
	sharedServer   = netip.MustParseAddr("192.0.2.10") // has two names
	namelessServer = netip.MustParseAddr("192.0.2.11")
	outsideClient  = netip.MustParseAddr("198.51.100.7")
	shopVIP        = netip.MustParseAddr("203.0.113.1")
	couponsIP      = netip.MustParseAddr("10.96.0.3") // of the service that is deleted
	newPod         = netip.MustParseAddr("10.1.255.1")
)

// writeBusyLog adds many changes. Three of them break something: dave's selector matches no pod, carol's policy
// isolates the namespace team-01, and erin's source range keeps a client out.
func (s shape) writeBusyLog(w *logWriter, broken time.Time) {
	harmless := func(at time.Time, name string) {
		w.policy(at, "bob",
			`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: `+name+`, namespace: elsewhere}, spec: {podSelector: {}}}`)
	}
	lookUp := func(after time.Duration, name string) {
		at, addresses := broken.Add(after), [][]byte{sharedServer.AsSlice()}
		for _, n := range []*eventpb.DnsName{{Name: name, Opened: addresses}, {Name: name, Closed: addresses}} {
			of := &eventpb.DnsNames{Ref: &eventpb.EndpointRef{Namespace: "team-00", Name: "web-0"}, Incarnation: 1, Names: []*eventpb.DnsName{n}}
			w.fact(at, &eventpb.Event{
				Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{Node: node, Endpoints: []*eventpb.DnsNames{of}}},
			})
			at = at.Add(2 * time.Second)
		}
	}
	service := func(after time.Duration, user, name, app string, last byte, ranges ...string) {
		w.change(broken.Add(after), user, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref:             &eventpb.ServiceRef{Namespace: "team-00", Name: name},
			Type:            eventpb.ServiceType_LOAD_BALANCER,
			ClusterIps:      [][]byte{{10, 96, 0, last}},
			LoadBalancerIps: [][]byte{{203, 0, 113, last}},
			SourceRanges:    ranges,
			Ports:           []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: 80, TargetPort: 8080}},
			Selector:        map[string]string{"app": app},
			SelectEndpoints: true,
		}}})
	}
	harmless(broken.Add(time.Millisecond), "innocent")
	service(time.Second, "ci", "shop", "web", 1)
	service(time.Second, "ci", "cart", "cart", 2)
	service(time.Second, "ci", "coupons", "web", 3)
	lookUp(firstLookup, "old.example.com.")
	w.endpoint(broken.Add(deployment), "team-03", "web-1", newPod)
	for i := range 60 {
		set := &eventpb.NamespaceSet{Name: fmt.Sprintf("preview-%d", i), Labels: map[string]string{"stage": "preview"}}
		w.change(broken.Add(deployment+time.Duration(1+i)*10*time.Second), "ci",
			&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	}
	lookUp(secondLookup, "new.example.com.")
	coupons := &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: "team-00", Name: "coupons"}}
	w.change(broken.Add(deletion), "frank", &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: coupons}})
	service(typo, "dave", "cart", "crat", 2)
	w.policy(broken.Add(lockdown), "carol",
		`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: lockdown, namespace: team-01}, spec: {podSelector: {}}}`)
	harmless(broken.Add(lockdown+time.Millisecond), "bystander")
	service(sourceRange, "erin", "shop", "web", 1, "192.0.2.0/24")
}

// busyFlows changes and completes the flows of a block, so that they fit writeBusyLog. after is the time since team-03/db is blocked.
func (s shape) busyFlows(seen []flows.Flow, at time.Time, after time.Duration) []flows.Flow {
	for i := range seen {
		f := &seen[i]
		if after > deployment && f.SrcName == "team-03/web-0" {
			f.SrcName, f.Src = "team-03/web-1", newPod
		}
		if f.Verdict == flows.Dropped { // as earlier releases recorded a revoked connection: at the client's egress
			f.Reason, f.Direction = abi.PolicyRevoked, abi.Egress
		}
		if after > lockdown && strings.HasPrefix(f.DstName, "team-01/") {
			f.Verdict, f.Reason = flows.Dropped, abi.PolicyDefaultDeny
		}
	}
	outward := func(from int, to netip.Addr) flows.Flow {
		f := s.flow(line{from, 0}, at, false, 5)
		f.Dst, f.DstName, f.DstIdentity, f.Direction = to, "", abi.IdentityWorld, abi.Egress
		f.Protocol, f.Port = policy.ProtoTCP, 443
		return f
	}
	inward := s.flow(line{0, 0}, at, false, 50)
	inward.Src, inward.SrcName, inward.SrcIdentity = outsideClient, "", abi.IdentityWorld
	if after > sourceRange {
		kept := inward
		kept.Dst, kept.DstName, kept.DstIdentity, kept.Port = shopVIP, "", abi.IdentityWorld, 80
		kept.Verdict, kept.Reason = flows.Dropped, abi.OutsideRange
		seen = append(seen, kept)
	} else {
		inward.Dialled = flows.Dialled{Service: "team-00/shop", Port: 80}
		inward.Replies.Answered = flows.Tally{Count: inward.Count, LastNS: inward.LastNS}
	}
	seen = append(seen, inward, outward(2, namelessServer))
	if after > deletion {
		lost := outward(3, couponsIP)
		lost.Port = 80
		seen = append(seen, lost)
	}
	if after > firstLookup {
		seen = append(seen, outward(0, sharedServer))
	}
	return seen
}
