package fsm

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func enableCorrections(named ...Correction) *eventpb.Event {
	m := new(eventpb.Corrections)
	for _, x := range named {
		m.ProtoReflect().Set(x.field(), protoreflect.ValueOfBool(true))
	}
	return admin(&eventpb.Event{
		Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: m}},
	}, nil)
}

// serviceFaults returns events that leave the services NAME and NAME-listed with wrong backends
// under the old rules.
func serviceFaults(node, other, name string) []*eventpb.Event {
	private := with(func(c *eventpb.EndpointCreated) { c.Adopted = true })
	listed := backendAt("198.51.100.1")
	listed.Node = node
	return []*eventpb.Event{
		plainService(name, func(set *eventpb.ServiceSet) { set.SelectEndpoints, set.Selector = true, labels("app", name) }),
		create(node, "default", name+"-a", 1, "172.17.0.2", labels("app", name), private),
		create(other, "default", name+"-b", 1, "172.17.0.2", nil, private),
		deleteEndpoint(other, "default", name+"-b", 1),
		create(node, "default", name+"-pod", 1, "172.17.0.3", nil, private, ofWorkload("u")),
		setWorkload("default", name+"-pod", "u", labels("app", name)),

		plainService(name+"-listed", func(set *eventpb.ServiceSet) { set.HealthCheck = &eventpb.HealthCheck{} }),
		setBackends(name+"-1", name+"-listed", true, listed),
		checked(node, name+"-listed", []string{"198.51.100.1"}, nil),
		deleteService(name + "-listed"),
		plainService(name+"-listed", func(*eventpb.ServiceSet) {}),
	}
}

func TestEveryCorrectionIsDescribed(t *testing.T) {
	t.Parallel()
	fields := new(eventpb.Corrections).ProtoReflect().Descriptor().Fields()
	if fields.Len() != len(Corrections()) {
		t.Fatalf("eventpb.Corrections has %d fields, but there are %d constants", fields.Len(), len(Corrections()))
	}
	for _, x := range Corrections() {
		if f := x.field(); f == nil || f.Kind() != protoreflect.BoolKind || x.Rule() == "" {
			t.Errorf("%s needs a bool field with its number, and a rule", x)
		}
	}
}

func TestCorrectionsRepairTheState(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.ok(join("n1", nil), join("n2", nil))
	f.ok(serviceFaults("n1", "n2", "old")...)
	before := f.View()
	f.ok(enableCorrections(Corrections()...))
	since := f.View().Revision()
	if _, ok := f.View().ChangesSince(before); ok {
		t.Error("those who follow the changes are not told to start again")
	}
	f.ok(serviceFaults("n1", "n2", "new")...)
	f.ok(enableCorrections(CorrectionSelectedBackends))
	after := restore(t, snapshot(t, f.View())).View()
	for _, c := range []struct {
		view          View
		service, want string
	}{
		{before, "old", ""},
		{before, "old-listed", "198.51.100.1:8080/6 old-1 unusable"},
		{after, "old", "172.17.0.2:80/6 ~old usable, 172.17.0.3:80/6 ~old usable"},
		{after, "old-listed", "198.51.100.1:8080/6 old-1 usable"},
		{after, "new", "172.17.0.2:80/6 ~new usable, 172.17.0.3:80/6 ~new usable"},
		{after, "new-listed", "198.51.100.1:8080/6 new-1 usable"},
	} {
		if got := backendsOf(c.view, c.service); got != c.want {
			t.Errorf("%s at revision %d: %q, want %q", c.service, c.view.Revision(), got, c.want)
		}
	}
	for _, x := range Corrections() {
		if before.Corrected(x) || after.CorrectedAt(x) != since || after.Excerpt(nil, nil).View().CorrectedAt(x) != since {
			t.Errorf("%s holds since %d, want %d", x, after.CorrectedAt(x), since)
		}
	}
	if r := f.do(enableCorrections()); r.Outcome != log.OutcomeRejected {
		t.Errorf("an event without corrections: %+v", r)
	}
}

func TestOnlyTheFirstNodeBringsCorrections(t *testing.T) {
	t.Parallel()
	bringing := func(node string) *eventpb.Event {
		e := join(node, nil)
		e.GetNodeJoined().Corrections = View{}.MissingCorrections()
		return e
	}
	founded, upgraded := newFold(t), newFold(t)
	founded.ok(bringing("n1"))
	if missing := founded.View().MissingCorrections(); missing != nil {
		t.Errorf("a new cluster lacks %v", missing)
	}
	upgraded.ok(join("n1", nil), bringing("n1"), bringing("n2"))
	if missing := CorrectionsIn(upgraded.View().MissingCorrections()); len(missing) != len(Corrections()) {
		t.Errorf("a node has enabled corrections for others; only %v are missing", missing)
	}
}

func TestSnapshotWithALaterCorrection(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.ok(join("n1", nil))
	l := loader{s: f.State}
	err := l.corrections([]*eventpb.SnapshotCorrection{{Number: uint32(correctionsEnd), Revision: 1}})
	if !errors.Is(err, log.ErrUpgradeNeeded) {
		t.Errorf("got %v, want that an upgrade is needed", err)
	}
}

func TestServicesKeepOutOfOtherClusters(t *testing.T) {
	t.Parallel()
	inWest := [][]byte{ip("10.8.0.2")}
	pool := func(cidr string) *eventpb.Event {
		e := configure("", 0, "", 0)
		e.GetClusterConfigured().ServiceIpv4Cidr = cidr
		return e
	}
	for name, event := range map[string]func() *eventpb.Event{
		"cluster IP": func() *eventpb.Event {
			return plainService("web", func(s *eventpb.ServiceSet) { s.ClusterIps = inWest })
		},
		"external IP": func() *eventpb.Event {
			return plainService("web", func(s *eventpb.ServiceSet) { s.ExternalIps = inWest })
		},
		"load balancer IP": func() *eventpb.Event {
			return plainService("web", func(s *eventpb.ServiceSet) { s.LoadBalancerIps = inWest })
		},
		"pool": func() *eventpb.Event { return pool("10.8.0.0/24") },
	} {
		for _, order := range [][2]*eventpb.Event{{connectTo("west", "10.8.0.0/16"), event()}, {event(), connectTo("west", "10.8.0.0/16")}} {
			f := newFold(t)
			f.ok(enableCorrections(CorrectionServiceAddresses), order[0])
			if r := f.do(order[1]); !strings.Contains(r.Reason, "overlaps 10.8.0.0/16 of cluster west") {
				t.Errorf("%s, %s last: %+v", name, order[1].Stream, r)
			}
		}
	}

	f := newFold(t)
	fromPool := func() *eventpb.Event {
		return plainService("web", func(s *eventpb.ServiceSet) { s.Ipv4FromPool = true })
	}
	served := func() (addrs []netip.Addr) {
		x, _ := f.View().Service(ServiceRef{"default", "web"})
		for _, at := range f.View().Frontends(x) {
			addrs = append(addrs, at.Addr)
		}
		return addrs
	}
	f.ok(connectTo("west", "10.8.0.0/16"), pool("10.8.0.0/24"), fromPool())
	if len(served()) != 1 || f.View().CheckServiceAddresses() != nil {
		t.Fatalf("by the old rule, the service is served at %v", served())
	}
	f.ok(enableCorrections(CorrectionServiceAddresses))
	if err := f.View().CheckServiceAddresses(); len(served()) != 0 || err == nil || !strings.Contains(err.Error(), "default/web") {
		t.Errorf("after the switch, the service is served at %v, and the check says %v", served(), err)
	}
	if r := f.do(fromPool()); !strings.Contains(r.Reason, "configure another pool") {
		t.Errorf("an address from the wrong pool: %+v", r)
	}
	f.ok(pool("10.97.0.0/24"))
	if f.View().SameService(fromPool().GetServiceSet()) {
		t.Error("applying the service again would change nothing")
	}
	f.ok(fromPool(), connectTo("west", "10.8.0.0/16"))
	if err := f.View().CheckServiceAddresses(); len(served()) != 1 || err != nil {
		t.Errorf("with another pool, the service is served at %v, and the check says %v", served(), err)
	}
}
