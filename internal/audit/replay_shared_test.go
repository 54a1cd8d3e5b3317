package audit

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// drawRecord returns flows at many revisions, with their real verdicts.
func drawRecord(m *memory, r *rand.Rand) *recording {
	record := new(recording)
	for range 120 {
		at := 60 + log.Revision(r.IntN(len(m.Records)-60))
		view, addrs := m.Views[at], slices.Concat(genhistory.Outside, genhistory.NameAddresses)
		for e := range view.Endpoints() {
			addrs = append(addrs, e.IPv4.String(), e.IPv4.String())
		}
		for n := range view.Nodes() {
			addrs = append(addrs, n.Addresses[0].String())
		}
		from, to := pick(r, addrs...), pick(r, addrs...)
		q := verdict.Question{Protocol: 6, Port: pick[uint16](r, 80, 443), TimeNS: view.TimeNS()}
		q.From, _ = verdict.ParseParty(view, from)
		q.To, _ = verdict.ParseParty(view, to)
		if a, err := verdict.Ask(view, verdict.Projected(view), q); err == nil {
			record.flows = append(record.flows, m.flow(at, from, to, q.Port, a.Allowed()))
		}
	}
	return record
}

// maxSeeds limits a test that checks histories until it has seen enough cases. Each new kind of event changes all
// histories, so a fixed number of them may lack a case.
const maxSeeds = 40

func TestReplayEqualsOneWithoutShortCuts(t *testing.T) {
	t.Parallel()
	const wanted = 10
	differing := 0
	for seed := uint64(0); differing < wanted && seed < maxSeeds; seed++ {
		h, err := genhistory.EveryKind(seed, 400)
		if err != nil {
			t.Fatal(err)
		}
		r, m := rand.New(rand.NewPCG(seed, 9)), memoryOf(t, h)
		q := NodeQuery{Record: drawRecord(m, r), ToNS: 1 << 62, Node: "n1"}
		for range 8 {
			q.Override = PolicyOverride{}
			for p := range pick(r, h.Views...).Policies() {
				if r.IntN(4) == 0 {
					q.Override.Set = append(q.Override.Set, p.Policy)
				} else if r.IntN(4) == 0 {
					q.Override.Delete = append(q.Override.Delete, p.Policy.Ref)
				}
			}
			got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), q)
			want, wantErr := (&Auditor{Past: m, plainReplay: true}).ReplayNode(t.Context(), q)
			if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{})); err != nil || wantErr != nil || diff != "" {
				t.Fatalf("seed %d: %v, %v (-plain +fast):\n%s", seed, err, wantErr, diff)
			}
			oneState := fsm.NewSimulation(q.Override.Set, q.Override.Delete) != nil
			if oneState && slices.ContainsFunc(got.Shares, func(s Share) bool { return len(s.Groups) > 0 }) {
				differing++
			}
		}
	}
	if t.Log(differing); differing < wanted {
		t.Errorf("only %d replays with one state have found a difference, so the test proves little", differing)
	}
}
