package audit

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

func TestReplayOfACIDRGroup(t *testing.T) {
	t.Parallel()
	group := func(cidr string) string {
		return "{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g}, spec: {externalCIDRs: [" + cidr + "]}}\n"
	}
	user := podPolicy("out", "client", "egress: [{toCIDRSet: [{cidrGroupRef: g}]}]")
	m := twoPods(t)
	m.apply(group(apiAddr+"/32") + "---\n" + user)
	q := testRecordOf(m.flow(m.Newest(), clientAddr, apiAddr, 80, true))
	for manifest, want := range map[string]string{
		group("10.9.0.0/24"):                  "80 denied",
		user + "---\n" + group("10.9.0.0/24"): "80 denied",
		user + "---\n" + group(apiAddr+"/32"): "",
	} {
		if got := findings(t, m, q, manifest); got != want {
			t.Errorf("%s: got %q, want %q", manifest, got, want)
		}
	}
	q.ToNS, q.Override.Delete = m.now, []policy.Ref{{Kind: policy.KindCiliumCIDRGroup, Name: "g"}}
	if got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), q); err != nil || len(got.Shares[0].Groups) != 1 {
		t.Errorf("without the group: got %+v, %v", got, err)
	}
}

// applied returns the whole state after some records and a change, as the log would have it.
func applied(t *testing.T, records []log.Record, what PolicyOverride) fsm.View {
	t.Helper()
	state := fsm.New(genhistory.Cluster)
	w := testevent.Writer{T: t, Cluster: genhistory.Cluster, State: state}
	for _, r := range records {
		if _, _, err := state.Apply(r.Event); err != nil {
			t.Fatal(err)
		}
	}
	for _, ref := range what.Delete {
		w.Try(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{
			Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: refPB(ref)}},
		})
	}
	for _, p := range what.Set {
		w.Try(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}})
	}
	return state.View()
}

// A replay reads only a part of the log. It finds each flow that a change cuts in the whole state.
func TestReplayOfEveryKindOfChange(t *testing.T) {
	t.Parallel()
	const wantedKinds = 4
	cuts := map[policy.Kind]int{}
	for seed := uint64(0); seed < 2*everyKindSeeds || (len(cuts) < wantedKinds && seed < maxSeeds); seed++ {
		h, err := genhistory.EveryKind(seed, 300)
		if err != nil {
			t.Fatal(err)
		}
		r := rand.New(rand.NewPCG(seed, 5))
		for range 30 {
			at := 60 + log.Revision(r.IntN(len(h.Records)-60))
			view, old := h.Views[at], at-log.Revision(r.IntN(20))
			var what PolicyOverride
			var kind policy.Kind
			if all := slices.Collect(pick(r, view, pick(r, h.Views...)).Policies()); len(all) == 0 {
				continue
			} else if p := pick(r, all...).Policy; p.RefersTo(func(x *policy.Peer) bool { return x.CIDRGroups != nil }) {
				kind = policy.KindCiliumCIDRGroup
				what.Delete = []policy.Ref{{Kind: kind, Name: "offices"}}
			} else if r.IntN(3) == 0 {
				what.Delete, kind = []policy.Ref{p.Ref}, p.Ref.Kind
			} else {
				what.Set, kind = []*policy.Policy{p}, p.Ref.Kind
			}
			other, m := applied(t, h.Records[:at], what), &memory{Log: memlog.Of(t, h.Records[:at], h.Views[:at+1]), t: t}
			addrs := slices.Clone(genhistory.Outside)
			for e := range view.Endpoints() {
				addrs = append(addrs, e.IPv4.String())
			}
			for n := range view.Nodes() {
				addrs = append(addrs, n.Addresses[0].String())
			}
			was, is := verdict.Projected(view), verdict.Projected(other)
			for i := range len(addrs) * len(addrs) {
				from, to, port := addrs[i/len(addrs)], addrs[i%len(addrs)], pick[uint16](r, 80, 443)
				q := verdict.Question{Protocol: policy.ProtoTCP, Port: port, TimeNS: view.TimeNS()}
				q.From, _ = verdict.ParseParty(view, from)
				q.To, _ = verdict.ParseParty(view, to)
				if a, err := verdict.Ask(other, is, q); from == to || err != nil || a.Allowed() {
					continue
				}
				if a, err := verdict.Ask(view, was, q); err != nil || !a.Allowed() {
					continue
				}
				cuts[kind]++
				// The earlier flow makes the replay begin before the revision.
				record := &recording{flows: []flows.Flow{m.flow(old, "192.0.2.1", "192.0.2.2", 1, true), m.flow(at, from, to, port, true)}}
				got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), NodeQuery{Record: record, ToNS: 1 << 62, Override: what})
				if err != nil {
					t.Fatal(err)
				}
				if !slices.ContainsFunc(got.Shares, func(s Share) bool {
					return slices.ContainsFunc(slices.Concat(s.Groups, s.Undecided), func(g ReplayGroup) bool {
						return g.Is == Denied && !strings.HasPrefix(g.Reason, ifAppliedNow)
					})
				}) {
					t.Errorf("seed %d, revision %d, %v: %s to %s is cut, but the replay gives %+v", seed, at, kind, q.From, q.To, got)
				}
			}
		}
	}
	if t.Log(cuts); len(cuts) < wantedKinds {
		t.Errorf("only these kinds have cut a flow, so the test proves little: %v", cuts)
	}
}
