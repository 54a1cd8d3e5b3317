package clusterset

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// clusters is the state of a cluster that is connected to the cluster west.
type clusters struct {
	*testing.T
	*fsm.State
}

func newClusters(t *testing.T) *clusters {
	t.Helper()
	c := &clusters{t, fsm.New("east")}
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "west", OwnName: "west", Authority: []byte("w"), Addresses: []string{"192.0.2.1:4747"}, Ranges: []string{"10.8.0.0/16"},
	}}})
	return c
}

func (c *clusters) apply(e *eventpb.Event) {
	c.Helper()
	e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: "east"}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		c.Fatal(err)
	}
	b, err := log.Marshal(e)
	if err != nil {
		c.Fatal(err)
	}
	if _, r, err := c.Apply(b); err != nil || r.Outcome != log.OutcomeApplied {
		c.Fatalf("%v: %v, %v", e, r, err)
	}
}

// derive does what the leader does after each change.
func (c *clusters) derive() {
	c.Helper()
	for _, e := range Changes(c.View()) {
		c.apply(e)
	}
	if left := Changes(c.View()); len(left) > 0 {
		c.Errorf("the leader never finishes; it still wants to append %v", left)
	}
}

func web(ports ...*eventpb.ServicePort) *eventpb.ServiceSet {
	return &eventpb.ServiceSet{Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_CLUSTER_IP, Ports: ports}
}

func tcp(name string, port uint32) *eventpb.ServicePort {
	return &eventpb.ServicePort{Name: name, Protocol: 6, Port: port}
}

// own sets a service in this cluster, exported at a time.
func (c *clusters) own(since int64, set *eventpb.ServiceSet) {
	c.Helper()
	set.Selector, set.SelectEndpoints, set.Ipv4FromPool = map[string]string{"app": "web"}, true, !set.Headless
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{Ref: set.Ref, SinceUnixNs: since}}})
}

// theirs reports a service of west, with a backend for the derived service.
func (c *clusters) theirs(since int64, set *eventpb.ServiceSet) {
	c.Helper()
	set.Ipv4FromPool = !set.Headless
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: &eventpb.ClusterChanged{
		Name: "west", Revision: 7, Chain: make([]byte, 32), Exports: []*eventpb.ServiceExport{{Service: set, SinceUnixNs: since}},
		Backends: []*eventpb.BackendsChanged{{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "~x"}, Service: DerivedName(fsm.ServiceRef{Namespace: "default", Name: "web"}),
			Ports:   &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Name: "http", Protocol: 6, Port: 8080}}},
			Changed: []*eventpb.Backend{{Address: []byte{10, 8, 0, 5}, Ready: true, Serving: true, Hostname: "db-0"}},
		}},
	}}})
}

func (c *clusters) web() *Import {
	c.Helper()
	i, ok := ImportOf(c.View(), fsm.ServiceRef{Namespace: "default", Name: "web"})
	if !ok {
		c.Fatal("no cluster exports the service")
	}
	return i
}

func TestTheOldestExportHolds(t *testing.T) {
	for name, c := range map[string]struct {
		own, theirs *eventpb.ServiceSet
		since       int64 // of the export by west; the own export has 5
		want        string
	}{
		"equal":                 {web(tcp("", 80)), web(tcp("", 80)), 9, "[ west] headless=false affinity=0 :80>80 []"},
		"more ports":            {web(tcp("http", 80)), web(tcp("http", 80), tcp("admin", 81)), 9, "[ west] headless=false affinity=0 http:80>80 admin:81>other-clusters [PortConflict]"},
		"another number":        {web(tcp("http", 80)), web(tcp("http", 8080)), 3, "[west ] headless=false affinity=0 http:8080>80 [PortConflict]"},
		"another name":          {web(tcp("www", 80)), web(tcp("http", 80)), 3, "[west ] headless=false affinity=0 http:80>80 [PortConflict]"},
		"without a name":        {web(tcp("", 80)), web(tcp("http", 81), tcp("admin", 82)), 9, "[ west] headless=false affinity=0 :80>80 [PortConflict]"},
		"without ports":         {&eventpb.ServiceSet{Ref: web().Ref, Type: 1, Headless: true}, web(tcp("http", 81)), 9, "[ west] headless=true affinity=0 http:81>other-clusters [TypeConflict PortConflict]"},
		"affinity":              {web(tcp("", 80)), &eventpb.ServiceSet{Ref: web().Ref, Type: 1, Ports: web(tcp("", 80)).Ports, AffinitySeconds: 60}, 3, "[west ] headless=false affinity=60 :80>80 [SessionAffinityConflict]"},
		"traffic, all at once":  {web(tcp("", 80)), &eventpb.ServiceSet{Ref: web().Ref, Type: 1, Ports: web(tcp("", 80)).Ports, InternalLocal: true, TrafficDistribution: 1}, 9, "[ west] headless=false affinity=0 :80>80 [InternalTrafficPolicyConflict TrafficDistributionConflict]"},
		"exported at that time": {web(tcp("", 80)), web(tcp("", 80)), 5, "[ west] headless=false affinity=0 :80>80 []"},
	} {
		t.Run(name, func(t *testing.T) {
			k := newClusters(t)
			k.own(5, c.own)
			k.theirs(c.since, c.theirs)
			i := k.web()
			got := fmt.Sprintf("%v headless=%t affinity=%d", i.Clusters, i.Service.Headless, i.Service.AffinitySeconds)
			for _, p := range i.Service.Ports {
				target := p.TargetName
				if target == "" {
					target = fmt.Sprint(p.TargetPort)
				}
				got += fmt.Sprintf(" %s:%d>%s", p.Name, p.Port, target)
			}
			var reasons []string
			for _, x := range i.Conflicts {
				reasons = append(reasons, x.Reason)
			}
			if got += " " + fmt.Sprint(reasons); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
			k.derive() // the log must accept it
		})
	}
}

func TestInvalidExports(t *testing.T) {
	c := newClusters(t)
	ref := web().Ref
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{Ref: ref, SinceUnixNs: 1}}})
	reason := func() string {
		e, _ := c.View().Export(fsm.ServiceRef{Namespace: "default", Name: "web"})
		_, reason, _ := Describe(c.View(), e)
		return reason
	}
	if got := reason(); got != ReasonNoService {
		t.Errorf("without a service: %s", got)
	}
	for want, set := range map[string]*eventpb.ServiceSet{
		ReasonInvalidServiceType: {Ref: ref, Type: eventpb.ServiceType_EXTERNAL_NAME, ExternalName: "example.com"}, ReasonNoSelector: web(tcp("", 80)),
	} {
		c.apply(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
		if got := reason(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if _, ok := ImportOf(c.View(), fsm.ServiceRef{Namespace: "default", Name: "web"}); ok {
		t.Error("a service that cannot be exported has an import")
	}
}

// ask returns the answer's code and its records, in order.
func (c *clusters) ask(name string, kind dnsmessage.Type) string {
	c.Helper()
	q := dnsmessage.Question{Name: dnsmessage.MustNewName(name), Type: kind, Class: dnsmessage.ClassINET}
	b, err := Answer(c.View(), 7, true, q, 512)
	if err != nil {
		c.Fatal(err)
	}
	var m dnsmessage.Message
	if err := m.Unpack(b); err != nil {
		c.Fatal(err)
	}
	out := []string{strings.TrimPrefix(m.RCode.String(), "RCode")}
	for _, r := range m.Answers {
		switch body := r.Body.(type) {
		case *dnsmessage.AResource:
			out = append(out, netip.AddrFrom4(body.A).String())
		case *dnsmessage.SRVResource:
			out = append(out, fmt.Sprintf("%s:%d", body.Target, body.Port))
		case *dnsmessage.TXTResource:
			out = append(out, body.TXT...)
		case *dnsmessage.SOAResource:
			out = append(out, "SOA")
		}
	}
	slices.Sort(out[1:])
	return strings.Join(out, " ")
}

func TestNames(t *testing.T) {
	c := newClusters(t)
	c.own(5, web(tcp("http", 80)))
	c.theirs(9, web(tcp("http", 80)))
	c.derive()
	derived, _ := c.View().Service(fsm.ServiceRef{Namespace: "default", Name: DerivedName(c.web().Ref)})
	const zone = "web.default.svc.clusterset.local."
	for _, q := range []struct {
		name string
		kind dnsmessage.Type
		want string
	}{
		{zone, dnsmessage.TypeA, "Success " + derived.ClusterIPs[0].String()},
		{"WEB.default.svc.ClusterSet.local.", dnsmessage.TypeA, "Success " + derived.ClusterIPs[0].String()},
		{zone, dnsmessage.TypeAAAA, "Success"},
		{"_http._tcp." + zone, dnsmessage.TypeSRV, "Success " + zone + ":80"},
		{"_http._udp." + zone, dnsmessage.TypeSRV, "NameError"},
		{"db-0.west." + zone, dnsmessage.TypeA, "NameError"},
		{"db.default.svc.clusterset.local.", dnsmessage.TypeA, "NameError"},
		{"clusterset.local.", dnsmessage.TypeA, "Success"},
		{"clusterset.local.", dnsmessage.TypeSOA, "Success SOA"},
		{"dns-version.clusterset.local.", dnsmessage.TypeTXT, "Success 1.0.0"},
		{"example.com.", dnsmessage.TypeA, "Refused"},
	} {
		if got := c.ask(q.name, q.kind); got != q.want {
			t.Errorf("%s %s: %s, want %s", q.name, q.kind, got, q.want)
		}
	}

	c = newClusters(t)
	headless := web(tcp("http", 80))
	headless.Headless = true
	c.theirs(9, headless)
	c.derive()
	for name, want := range map[string]string{zone: "Success 10.8.0.5", "db-0.west." + zone: "Success 10.8.0.5", "db-1.west." + zone: "NameError"} {
		if got := c.ask(name, dnsmessage.TypeA); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	if got, want := c.ask("_http._tcp."+zone, dnsmessage.TypeSRV), "Success db-0.west."+zone+":8080"; got != want {
		t.Errorf("a port of a headless service: %s, want %s", got, want)
	}
	c.apply(&eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: "west"}}})
	c.own(5, headless)
	c.derive()
	if got := c.ask(zone, dnsmessage.TypeA); got != "NameError" {
		t.Errorf("a headless service without backends: %s", got)
	}
}
