package audit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// wholeStates answers questions in the simplest way: from the whole state at each revision, without filter, excerpt,
// cache or index.
type wholeStates struct {
	t        *testing.T
	views    []fsm.View
	released []verdict.ReleasedFrontend // by revision
	deleted  map[fsm.ServiceRef][]log.Revision
	tables   map[nodeAt]*projections.Tables
}

type nodeAt struct {
	node     string
	revision log.Revision
}

func newWholeStates(t *testing.T, views []fsm.View) *wholeStates {
	w := &wholeStates{t: t, views: views, deleted: map[fsm.ServiceRef][]log.Revision{}, tables: map[nodeAt]*projections.Tables{}}
	for i, is := range views[1:] {
		was := views[i]
		for x := range was.Services() {
			var stay []fsm.Frontend
			if now, ok := is.Service(x.Ref); ok {
				stay = is.Frontends(now)
			} else {
				w.deleted[x.Ref] = append(w.deleted[x.Ref], is.Revision())
			}
			for _, f := range was.Frontends(x) {
				if !slices.ContainsFunc(stay, func(g fsm.Frontend) bool { g.For = f.For; return f == g }) {
					w.released = append(w.released, verdict.ReleasedFrontend{Frontend: f, Service: x.Ref, Revision: is.Revision()})
				}
			}
		}
	}
	return w
}

func (w *wholeStates) Deleted(view fsm.View, ref fsm.ServiceRef) (last log.Revision, _ error) {
	for _, at := range w.deleted[ref] {
		if at <= view.Revision() {
			last = at
		}
	}
	return last, nil
}

func (w *wholeStates) Released(view fsm.View, addr netip.Addr) (out []verdict.ReleasedFrontend, _ error) {
	for _, f := range slices.Backward(w.released) {
		if f.Addr == addr && f.Revision <= view.Revision() {
			out = append(out, f)
		}
	}
	return out, nil
}

func (*wholeStates) Withheld(fsm.View, *fsm.Service, netip.Addr) map[string]string { return nil }

func (*wholeStates) Redirects(fsm.View) []*recorded.Redirect { return nil }

func (*wholeStates) Advertisers(view fsm.View, x *fsm.Service, addr netip.Addr) (out []*fsm.Node) {
	for n := range view.Nodes() {
		for _, r := range plan.Of(view, n.Name).Routes() {
			if r.Prefix.Contains(addr) && slices.Contains(r.Services, x.Ref.String()) && !slices.Contains(out, n) {
				out = append(out, n)
			}
		}
	}
	return out
}

// answer returns nil if a party is absent.
func (w *wholeStates) answer(q Query, at log.Revision, timeNS int64) *verdict.Answer {
	view := w.views[at]
	resolved, err := q.resolve(view)
	if err != nil {
		return nil
	}
	resolved.TimeNS, resolved.Lookups = timeNS, w
	tables := func(e *fsm.Endpoint) (_ *projections.Tables, err error) {
		key := nodeAt{e.Node, at}
		if w.tables[key] == nil {
			w.tables[key], err = projections.Build(view, e.Node)
		}
		return w.tables[key], err
	}
	a, err := verdict.ReachAll(view, resolved, func(q verdict.Question) (*verdict.Answer, error) { return verdict.Reach(view, tables, q) })
	if err != nil && !errors.Is(err, verdict.ErrFamily) && !errors.Is(err, verdict.ErrParty) {
		w.t.Fatalf("%+v at %d: %v", q, at, err)
	}
	return a
}

// flips asks at each revision, and at each time at which any learned address expires.
func (w *wholeStates) flips(q Query, seen map[verdict.Result]int) (out []Flip) {
	var last Flip
	judge := func(at log.Revision, timeNS int64) {
		f := Flip{Revision: at, TimeNS: timeNS, Before: last.After, ReasonBefore: last.Reason}
		if a := w.answer(q, at, timeNS); a != nil {
			f.After, f.Reason = outcomeOf(a), standingOf(a).reason
			seen[a.Result]++
		}
		last = f
		if f.Before != f.After || gradeOf(f.ReasonBefore) != gradeOf(f.Reason) {
			out = append(out, f)
		}
	}
	judge(0, 0)
	out = nil // the first result is no change
	for i, view := range w.views[1:] {
		was := w.views[i]
		var expiries []int64
		for n := range was.Names() {
			for _, a := range n.Addresses {
				if was.TimeNS() < a.ExpiresNS && a.ExpiresNS <= view.TimeNS() {
					expiries = append(expiries, a.ExpiresNS)
				}
			}
		}
		slices.Sort(expiries)
		for _, at := range expiries {
			judge(was.Revision(), at)
		}
		judge(view.Revision(), view.TimeNS())
	}
	return out
}

// withHTTPRules finds a connection that has HTTP rules at some time. Random questions seldom meet one.
func (w *wholeStates) withHTTPRules() (Query, bool) {
	for at := 0; at < len(w.views); at += 4 {
		if !slices.ContainsFunc(slices.Collect(w.views[at].Policies()), func(p *fsm.Policy) bool {
			return strings.Contains(p.Set.GetManifest(), `"http":`)
		}) {
			continue
		}
		for _, from := range genhistory.Pods {
			for _, to := range genhistory.Pods {
				q := Query{From: named(from), To: named(to), Port: Port{Protocol: policy.ProtoTCP, Number: 80}}
				if a := w.answer(q, log.Revision(at), 0); a != nil && a.Result == verdict.ResultSomeRequests {
					return q, true
				}
			}
		}
	}
	return Query{}, false
}

// destinations returns all that a client can dial at some time in a history, by kind. Each is "TO PORT".
func destinations(h *genhistory.History) map[string][]string {
	all := map[string][]string{}
	add := func(kind string, to any, ports ...int) {
		for _, port := range ports {
			if text := fmt.Sprint(to, " ", port); !slices.Contains(all[kind], text) {
				all[kind] = append(all[kind], text)
			}
		}
	}
	for _, pod := range slices.Concat(genhistory.Pods, genhistory.RemotePods) {
		add("pod", pod, genhistory.Ports...)
	}
	for _, name := range genhistory.Names {
		add("DNS name", name, genhistory.Ports...)
	}
	for _, addr := range slices.Concat(genhistory.NameAddresses, genhistory.Outside) {
		add("outside address", addr, genhistory.Ports...)
	}
	for _, view := range h.Views {
		for e := range view.AllEndpoints() {
			if e.IPv4.IsValid() {
				add("pod's address", e.IPv4, genhistory.Ports...)
				add("short name of an address", strings.ReplaceAll(e.IPv4.String(), ".", "-")+".any.pod", genhistory.Ports...)
			}
		}
		for x := range view.Services() {
			add("service", "service:"+x.Ref.String(), genhistory.Ports...)
			add("service's short name", x.Ref.Name+"."+x.Ref.Namespace, genhistory.Ports...)
			for _, b := range view.BackendsOf(x.Ref) {
				if b.Addr.Is4() {
					add("backend's name", strings.ReplaceAll(b.Addr.String(), ".", "-")+"."+verdict.NameOfService(x.Ref), genhistory.Ports...)
				}
			}
			for _, f := range view.Frontends(x) {
				add("service's DNS name", verdict.NameOfService(x.Ref), int(f.For.Port))
				if f.Kind != fsm.FrontendNode {
					add(fmt.Sprint("frontend of kind ", f.Kind), f.Addr, int(f.Port))
					continue
				}
				for n := range view.Nodes() {
					add("node port", "node:"+n.Name, int(f.Port))
					add("node port", n.Addresses[0], int(f.Port))
				}
			}
		}
		for n := range view.Nodes() {
			add("port of a pod on a node", n.Name, genhistory.HostPort)
			add("port of a pod at a node's address", n.Addresses[0], genhistory.HostPort)
			add("node", n.Name, genhistory.Ports...)
			add("node", n.Addresses[0], genhistory.Ports...)
		}
	}
	return all
}

// On histories with every kind of event, why and bisect agree with the whole state at each revision, for all that a
// client can dial.
func TestEveryKindOfEventAndDestination(t *testing.T) {
	t.Parallel()
	seen := map[verdict.Result]int{}
	for seed := range uint64(everyKindSeeds) {
		h, err := genhistory.EveryKind(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		r := rand.New(rand.NewPCG(seed, 2))
		whole := newWholeStates(t, h.Views)
		a := &Auditor{Past: memoryOf(t, h), span: 8}
		all := destinations(h)
		for _, kind := range slices.Sorted(maps.Keys(all)) {
			for _, from := range []string{
				pick(r, genhistory.Pods...), pick(r, genhistory.Pods[:2]...), pick(r, genhistory.Outside...),
				pick(r, "node:n1", "n3", genhistory.RemotePods[0], "reserved:world"),
			} {
				to, port, _ := strings.Cut(pick(r, all[kind]...), " ")
				q := Query{From: named(from), To: named(to)}
				q.Port, err = ParsePort(port)
				if err != nil {
					t.Fatal(err)
				}
				what := fmt.Sprintf("seed %d, %s to %s %s, port %s", seed, from, kind, to, port)
				compareWithWholeStates(t.Context(), t, what, a, whole, q, whole.flips(q, seen), r)
			}
		}
	}
	for _, result := range []verdict.Result{
		verdict.ResultAllowed, verdict.ResultPolicy, verdict.ResultSomeBackends, verdict.ResultNoService, verdict.ResultNoPort,
		verdict.ResultNoBackend, verdict.ResultNotAnnounced, verdict.ResultDNSRefused,
	} {
		if seen[result] == 0 {
			t.Errorf("no question ever had the result %q, so the test proves little", result)
		}
	}
}

// The same for a port with HTTP rules, and for a request, in the first history that has such a port.
func TestEveryKindOfEventAndRequests(t *testing.T) {
	t.Parallel()
	seen := map[verdict.Result]int{}
	for seed := uint64(0); seed < 30 && seen[verdict.ResultRequestRefused] == 0; seed++ {
		h, err := genhistory.EveryKind(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		whole := newWholeStates(t, h.Views)
		q, ok := whole.withHTTPRules()
		if !ok {
			continue
		}
		a := &Auditor{Past: memoryOf(t, h), span: 8}
		for _, q.Request = range []*policy.HTTPRequest{nil, {Method: "PATCH", Path: "/other", Header: func(string) []string { return nil }}} {
			compareWithWholeStates(t.Context(), t, fmt.Sprintf("seed %d, %+v", seed, q),
				a, whole, q, whole.flips(q, seen), rand.New(rand.NewPCG(seed, 2)))
		}
	}
	if seen[verdict.ResultSomeRequests] == 0 || seen[verdict.ResultRequestRefused] == 0 {
		t.Errorf("no question ever met HTTP rules, so the test proves nothing: %v", seen)
	}
}

const everyKindSeeds = 3

func compareWithWholeStates(
	ctx context.Context, t *testing.T, what string, a *Auditor, whole *wholeStates, q Query, want []Flip, r *rand.Rand,
) {
	t.Helper()
	equal := func(how string, want, got []Flip, err error) {
		t.Helper()
		diff := cmp.Diff(want, got, cmpopts.IgnoreFields(Flip{}, "Expired", "Text", "Lost", "Blamed", "Probe"), cmpopts.EquateEmpty())
		if diff != "" || err != nil {
			t.Fatalf("%s, %s: %v (-whole states +search):\n%s", what, how, err, diff)
		}
	}
	head := a.Past.Newest()
	var got []Flip
	err := a.Flips(ctx, q, 0, head, func(f Flip) error { got = append(got, f); return nil })
	equal("all flips", want, got, err)
	for range 4 {
		at := 1 + log.Revision(r.IntN(int(head)))
		now := whole.views[at].TimeNS()
		// the time may have been set back
		later := slices.IndexFunc(want, func(f Flip) bool { return f.Revision > at || (f.Revision == at && f.TimeNS > now) })
		if later < 0 {
			later = len(want)
		}
		next, err := a.NextFlip(ctx, q, at, head)
		equal(fmt.Sprint("first flip after ", at), want[later:min(later+1, len(want))], flipList(next), err)

		why, err := a.Why(ctx, q, at)
		answer := whole.answer(q, at, now)
		if answer == nil && errors.Is(err, past.ErrAbsent) {
			continue
		}
		answered := err == nil && answer != nil
		if !answered || why.Answer.Result != answer.Result || finding.Text(why.Answer.Conclusion...) != finding.Text(answer.Conclusion...) {
			t.Fatalf("%s, why at %d: %+v, %v; want %+v", what, at, why, err, answer)
		}
		equal(fmt.Sprint("why at ", at), want[max(later-1, 0):later], flipList(why.Flip), nil)
	}
}
