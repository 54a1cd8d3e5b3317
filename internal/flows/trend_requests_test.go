package flows

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// asker records the requests of one link.
type asker struct {
	*Store
	clock *clock
}

func newAsker(t *testing.T, dir string) asker {
	c := &clock{int64(time.Hour)}
	return asker{openStore(t, dir, c, nil).Store, c}
}

func (a asker) ask(v Verdict, r Request) *Flow {
	a.clock.ns += int64(time.Millisecond)
	f := Flow{
		Key:     Key{SrcName: "a/web-0", DstName: "a/api", Protocol: 6, Port: 80, Verdict: v, Request: r},
		FirstNS: a.clock.ns, LastNS: a.clock.ns, Count: 1,
	}
	a.Observe(f, 1)
	return &f
}

func get(path string) Request {
	return Request{Protocol: "http/1.1", Method: "GET", Host: "10.0.0.1:80", Path: path}
}

func brokenRequests(s *Store) (all []string) {
	s.Outages(0, int64(24*time.Hour), func(_ Link, o Outage) {
		if o.Broken() {
			all = append(all, o.Request.String())
		}
	})
	slices.Sort(all)
	return all
}

// A request is broken only if it has worked itself, whatever others on its connection do. A restart changes nothing.
func TestBrokenRequests(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := newAsker(t, dir)
	name := Request{Protocol: ProtocolDNS, Host: "api.example", QueryType: 1}
	tls := Request{Protocol: "tls", Host: "tls.example"}
	for _, r := range []Request{{}, get("/shop"), get("/health"), get("/orders/17"), name, tls} {
		a.ask(Forwarded, r)
	}
	a.write(true)
	name.QueryType, name.RCode = 28, 5
	a.ask(Forwarded, get("/health"))
	shop := a.ask(Dropped, Request{Protocol: "http/2", Method: "GET", Host: "10.0.0.2:80", Path: "/shop"})
	admin := a.ask(Dropped, get("/admin"))
	for _, r := range []Request{get("/orders/18"), name, tls, {Protocol: ProtocolDNS, Host: "tls.example"}} {
		a.ask(Dropped, r)
	}
	a.write(true)
	again, err := OpenReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Store{a.Store, again} {
		want := []string{"GET 10.0.0.1:80/orders/18", "GET 10.0.0.2:80/shop", "dns api.example", "tls tls.example"}
		if diff := cmp.Diff(want, brokenRequests(s)); diff != "" {
			t.Error(diff)
		}
		if got := s.Slots(0, int64(2*time.Hour), 1)[0]; got != (Slot{Allowed: 1, Refused: 2, Broken: 4}) || !s.Broken(shop) || s.Broken(admin) {
			t.Errorf("%+v; broken: /shop %v, /admin %v", got, s.Broken(shop), s.Broken(admin))
		}
	}
	stored := false
	err = again.Read(t.Context(), 0, a.clock.ns, func(f *Flow) error { stored = stored || f.Request == name; return nil }, nil)
	if err != nil || !stored {
		t.Errorf("the file lacks %+v: %v", name, err)
	}
}

// Random names and paths fill neither memory nor blocks, and do not hide a regular request that breaks.
func TestRandomRequestsAreBounded(t *testing.T) {
	t.Parallel()
	a := newAsker(t, t.TempDir())
	a.ask(Forwarded, get("/shop"))
	a.ask(Forwarded, get("/shop"))
	for i := range 3 * maxRequestsOfLink {
		a.ask(Forwarded, get(fmt.Sprintf("/x%d", i)))
		a.ask(Dropped, Request{Protocol: ProtocolDNS, Host: fmt.Sprintf("x%d.example", i)})
	}
	if st := a.Stats(); st.Overflowed != 3*maxRequestsOfLink-maxQuestions {
		t.Errorf("%d names were left out", st.Overflowed)
	}
	a.write(true)
	if n := a.trend.requests.count; n > maxRequestsOfLink {
		t.Errorf("%d histories", n)
	}
	long := strings.Repeat("x", 1<<20)
	for i := range 20 {
		a.ask(Forwarded, get(fmt.Sprint(long, i)))
	}
	a.ask(Dropped, get("/shop"))
	if st := a.Stats(); st.Pending > maxRequestBytes/len(long)/2+1 {
		t.Errorf("%d long requests are in memory", st.Pending)
	}
	a.write(true)
	if diff := cmp.Diff([]string{"GET 10.0.0.1:80/shop"}, brokenRequests(a.Store)); diff != "" {
		t.Error(diff)
	}
}
