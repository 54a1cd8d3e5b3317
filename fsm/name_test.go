package fsm

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// names returns the names of an endpoint with addresses and expiry: "a.io. 10.0.0.1@60
// 10.0.0.2@90".
func names(v View, ref EndpointRef) []string {
	var out []string
	for n := range v.NamesOf(ref) {
		line := n.Name
		for _, a := range n.Addresses {
			line += fmt.Sprintf(" %s@%d", a.Addr, a.ExpiresNS/second)
		}
		out = append(out, line)
	}
	return out
}

func TestNames(t *testing.T) {
	f := base(t)
	web := EndpointRef{"default", "web"}
	f.ok(create("n1", "default", "web2", 1, "", nil)) // its key has web's as a prefix
	f.ok(
		observe("n1", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.1": 60, "203.0.113.2": 60}, seq(5)),
		observe("n1", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.2": 50, "203.0.113.3": 90}, seq(6)),
		observe("n1", "default", "web", 5, "b.io.", map[string]int64{"2001:db8::1": 60}),
		observe("n1", "default", "web2", 1, "c.io.", map[string]int64{"203.0.113.1": 60}),
	)
	want := []string{"a.io. 203.0.113.1@60 203.0.113.2@60 203.0.113.3@90", "b.io. 2001:db8::1@60"}
	if diff := cmp.Diff(want, names(f.View(), web)); diff != "" {
		t.Errorf("learned (-want +got):\n%s", diff)
	}
	if n, ok := f.View().NameOf(web, "a.io."); !ok || n.Addresses[1].Revision >= n.Addresses[2].Revision {
		t.Errorf("an expiry has not the revision of the event that set it: %+v", n)
	}
	n1, _ := f.View().Node("n1")
	if n1.DNSSeq != 6 {
		t.Errorf("DNSSeq is %d, want 6", n1.DNSSeq)
	}
	// DNS facts have their own sequence numbers, apart from the agent's facts.
	if r := f.do(observe("n1", "default", "web", 5, "d.io.", map[string]int64{"203.0.113.4": 60}, seq(6))); r.Outcome != log.OutcomeRepeat {
		t.Errorf("a sequence number that was used before: %+v", r)
	}
	f.ok(update("n1", "default", "web", 5, labels("x", "y"), seq(n1.JournalSeq+1)))

	f.ok(collected("n1", "default", "web", 5, "a.io.", []string{"203.0.113.1", "203.0.113.3", "203.0.113.9"}))
	f.ok(collected("n1", "default", "web", 5, "b.io.", []string{"2001:db8::1"}))
	f.ok(collected("n1", "default", "web", 5, "nobody.io.", []string{"2001:db8::1"}))
	if diff := cmp.Diff([]string{"a.io. 203.0.113.2@60"}, names(f.View(), web)); diff != "" {
		t.Errorf("collected (-want +got):\n%s", diff)
	}

	// When an endpoint is deleted or replaced, its names are deleted, too.
	f.ok(create("n1", "default", "web", 6, "10.0.0.1", nil))
	if got := names(f.View(), web); got != nil {
		t.Errorf("a new incarnation has the names %v", got)
	}
	if r := f.do(observe("n1", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.1": 60})); r.Outcome != log.OutcomeRejected {
		t.Errorf("a late fact of the old one: %+v", r)
	}
	f.ok(deleteEndpoint("n1", "default", "web2", 1))
	if got := slices.Collect(f.View().Names()); len(got) != 0 {
		t.Errorf("left behind: %v", got)
	}
	f.ok(observe("n1", "default", "web", 6, "a.io.", map[string]int64{"203.0.113.1": 60}), leave("n1"))
	if got := slices.Collect(f.View().Names()); len(got) != 0 || tree(f.dnsAddrCount).Len() != 0 {
		t.Errorf("left behind with the node: %v, %v", got, tree(f.dnsAddrCount).Keys())
	}
}

func TestBadNames(t *testing.T) {
	f := base(t)
	edit := func(change func(*eventpb.DnsObserved)) *eventpb.Event {
		e := observe("n1", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.1": 60})
		change(e.GetDnsObserved())
		return e
	}
	for want, e := range map[string]*eventpb.Event{
		"name: must end with a dot":          edit(func(o *eventpb.DnsObserved) { o.Name = "a.io" }),
		"name: byte 0 is 0x41":               edit(func(o *eventpb.DnsObserved) { o.Name = "A.io." }),
		"name: 0 bytes":                      edit(func(o *eventpb.DnsObserved) { o.Name = "" }),
		"chain[0]: byte 1 is 0x20":           edit(func(o *eventpb.DnsObserved) { o.Chain = []string{"a b."} }),
		"chain: 65 names":                    edit(func(o *eventpb.DnsObserved) { o.Chain = make([]string, 65) }),
		"addresses: got 0":                   edit(func(o *eventpb.DnsObserved) { o.Addresses = nil }),
		"addresses[0].expires_unix_ns":       edit(func(o *eventpb.DnsObserved) { o.Addresses[0].ExpiresUnixNs = 0 }),
		"want ascending addresses":           edit(func(o *eventpb.DnsObserved) { o.Addresses = append(o.Addresses, o.Addresses[0]) }),
		"addresses[0]: ":                     edit(func(o *eventpb.DnsObserved) { o.Addresses[0].Address = []byte{1} }),
		"does not exist":                     edit(func(o *eventpb.DnsObserved) { o.Ref.Name = "none" }),
		"belongs to node n1, so node \"n2\"": observe("n2", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.1": 60}),
	} {
		before := f.View().Digest()
		if e.GetDnsObserved().Ref.Name == "none" {
			e.Stream = "dns/default/none"
		}
		r := f.do(e)
		if r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, want) {
			t.Errorf("want %q: %+v", want, r)
		}
		if f.View().Digest() != before {
			t.Errorf("%q: a rejection changed the state", want)
		}
	}
}

// The number of addresses of an endpoint is limited. An event that exceeds the limit is
// rejected.
func TestLearnedIsBounded(t *testing.T) {
	f := base(t)
	a := netip.MustParseAddr("2001:db8::")
	for i := range maxDNSAddrs/eventpb.MaxNameAddresses + 1 {
		told := map[string]int64{}
		for range eventpb.MaxNameAddresses {
			a = a.Next()
			told[a.String()] = 60
		}
		r := f.do(observe("n1", "default", "web", 5, fmt.Sprintf("n%d.io.", i), told))
		if full := i == maxDNSAddrs/eventpb.MaxNameAddresses; (r.Outcome == log.OutcomeRejected) != full {
			t.Fatalf("name %d: %+v", i, r)
		}
	}
	f.ok(collected("n1", "default", "web", 5, "n0.io.", []string{"2001:db8::1"}))
	f.ok(observe("n1", "default", "web", 5, "more.io.", map[string]int64{"203.0.113.1": 60}))
}

// An address is open from the event that opens it to the event that closes it.
func TestNamesChange(t *testing.T) {
	f := base(t)
	web := EndpointRef{"default", "web"}
	open := func(v View) (out []string) {
		for n := range v.NamesOf(web) {
			for _, a := range n.Addresses {
				if a.ExpiresNS != UntilClosed {
					t.Errorf("%s expires at %d", a.Addr, a.ExpiresNS)
				}
				out = append(out, n.Name+" "+a.Addr.String())
			}
		}
		return out
	}
	// An address that an earlier version observed stays open, too, after a dns-changed
	// event has opened it.
	f.ok(observe("n1", "default", "web", 5, "a.io.", map[string]int64{"203.0.113.1": 60}))
	f.ok(changed("n1", 5, "a.io.", "+203.0.113.1 +203.0.113.2", seq(9)))
	n, _ := f.View().NameOf(web, "a.io.")
	opened := n.Addresses[1].Revision
	f.ok(changed("n1", 5, "a.io.", "+203.0.113.2 +203.0.113.3 -203.0.113.1 -203.0.113.9"))
	if diff := cmp.Diff([]string{"a.io. 203.0.113.2", "a.io. 203.0.113.3"}, open(f.View())); diff != "" {
		t.Errorf("open (-want +got):\n%s", diff)
	}
	if n, _ := f.View().NameOf(web, "a.io."); n.Addresses[0].Revision != opened {
		t.Error("an address that was already open got another revision")
	}
	if r := f.do(changed("n1", 5, "a.io.", "-203.0.113.2", seq(9))); r.Outcome != log.OutcomeRepeat {
		t.Errorf("a sequence number that was used before: %+v", r)
	}
	// Only an event that opens an address replaces the chain of aliases.
	aliased := changed("n1", 5, "a.io.", "+203.0.113.3")
	aliased.GetDnsChanged().Endpoints[0].Names[0].Chain = []string{"cdn.io."}
	f.ok(aliased, changed("n1", 5, "a.io.", "-203.0.113.9"))
	if n, _ := f.View().NameOf(web, "a.io."); !cmp.Equal(n.Chain, []string{"cdn.io."}) {
		t.Errorf("the chain is %q, want that of the last response", n.Chain)
	}
	// An address that opens and closes in one event leaves nothing. A name is deleted with
	// its last address.
	f.ok(changed("n1", 5, "b.io.", "+203.0.113.7 -203.0.113.7"), changed("n1", 5, "a.io.", "-203.0.113.2 -203.0.113.3"))
	if got := open(f.View()); got != nil || tree(f.dnsAddrCount).Len() != 0 {
		t.Errorf("left: %v, %v", got, tree(f.dnsAddrCount).Keys())
	}
	// Changes for an endpoint that is gone are skipped. The others in the same event are
	// applied.
	both := changed("n1", 4, "a.io.", "+203.0.113.1")
	both.GetDnsChanged().Endpoints = append(both.GetDnsChanged().Endpoints, changed("n1", 5, "c.io.", "+203.0.113.4").GetDnsChanged().Endpoints...)
	f.ok(both)
	if diff := cmp.Diff([]string{"c.io. 203.0.113.4"}, open(f.View())); diff != "" {
		t.Errorf("open (-want +got):\n%s", diff)
	}
	for want, e := range map[string]*eventpb.Event{
		"endpoints[0].names[0]: name: must end with":    changed("n1", 5, "a.io", "+203.0.113.1"),
		"endpoints[0].names[0]: 0 addresses are opened": changed("n1", 5, "a.io.", ""),
		"203.0.113.1 comes after 203.0.113.2":           changed("n1", 5, "a.io.", "-203.0.113.2 -203.0.113.1"),
	} {
		if r := f.do(e); r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, want) {
			t.Errorf("want %q: %+v", want, r)
		}
	}
}
