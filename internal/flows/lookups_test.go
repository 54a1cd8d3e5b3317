package flows

import (
	"net/netip"
	"testing"
	"time"
)

var addr = netip.MustParseAddr("192.0.2.1")

func TestName(t *testing.T) {
	at := func(seconds float64) int64 { return int64((1000 + seconds) * float64(time.Second)) }
	x := &LookupIndex{lookups: map[key][]lookup{}}
	for _, e := range []struct {
		seconds   float64
		pod, name string
		open      bool
	}{
		{0, "web-0", "older.", false}, // opened before the index begins
		{100, "web-0", "a.", true},
		{102, "web-0", "a.", false},
		{150, "web-1", "sibling.", true},
		{200, "web-0", "steady.", true},
		{300, "web-0", "a.", true},
		{302, "web-0", "a.", false},
	} {
		x.note("shop/"+e.pod, e.name, addr, at(e.seconds), e.open)
	}
	for _, c := range []struct {
		what, pod string
		seconds   float64
		want      string
	}{
		{"opened before the index", "shop/web-0", -50, "older"},
		{"a busy agent appends late", "shop/web-0", 95, "a"},
		{"within the TTL", "shop/web-0", 101, "a"},
		{"after the TTL, although another pod has another name", "shop/web-0", 160, "a"},
		{"before the next lookup", "shop/web-0", 295, "steady"},
		{"the log is a little late", "shop/web-0", 299.8, "a"},
		{"an open name counts more than an expired one", "shop/web-0", 400, "steady"},
		{"a pod without lookups", "shop/web-2", 160, "sibling"},
	} {
		if got := x.Name("shop/web", c.pod, addr, at(c.seconds)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
	if got := x.Name("shop/db", "shop/db-0", addr, at(101)); got != "" {
		t.Errorf("another workload has the name %q", got)
	}
}

func TestMemoryIsLimited(t *testing.T) {
	x := &LookupIndex{lookups: map[key][]lookup{}}
	a := addr
	for i := range int64(maxLookups + 1) {
		x.note("shop/web", "steady.", addr, i, i%2 == 0)
		a = a.Next()
		x.note("shop/web", "cdn.", a, i, true)
	}
	if len(x.lookups) > maxLookups*2/3 || len(x.lookups[key{"shop/web", addr}]) != 1 || x.Name("shop/web", "", a, maxLookups) != "cdn" {
		t.Errorf("%d keys; the steady name has %v", len(x.lookups), x.lookups[key{"shop/web", addr}])
	}
}
