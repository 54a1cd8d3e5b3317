package audit

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict/finding"
)

// drop returns a flow that a default deny has dropped at its server.
func drop(from, to string, number uint32, changes ...func(*varvev1.Flow)) *varvev1.Flow {
	f := &varvev1.Flow{
		Source:      &varvev1.FlowParty{Pod: from, MapName: workload.NameOf(from)},
		Destination: &varvev1.FlowParty{Pod: to, MapName: workload.NameOf(to), Address: "10.0.0.1"},
		Protocol:    "TCP", Port: number, Direction: "ingress", DropReason: "policy default deny", LastUnixNs: 1,
	}
	for _, change := range changes {
		change(f)
	}
	return f
}

// uidOfAll knows each pod, except those in the namespace "gone".
func uidOfAll(pod string) string {
	if namespaceOf(pod) == "gone" {
		return ""
	}
	return pod
}

func dropEventDescribe(notices []*notice) (all []string) {
	for _, n := range notices {
		all = append(all, n.pod+" "+dropEventPortsOf(n))
	}
	return all
}

func TestGrouping(t *testing.T) {
	type drops = []*varvev1.Flow
	var scan drops
	for number := range uint32(9) {
		scan = append(scan, drop("a/web", "gone/db", 9-number))
	}
	for name, c := range map[string]struct {
		drops drops
		want  []string
	}{
		"both ends": {drops{drop("a/web", "b/db", 80)}, []string{"a/web 80/tcp", "b/db 80/tcp"}},
		"ports":     {scan, []string{"a/web 1/tcp, 2/tcp, 3/tcp, 4/tcp, 5/tcp and at least 4 more"}},
		"pods of the peer": {
			drops{drop("gone/web-0", "b/db", 80), drop("gone/web-1", "b/db", 81)}, []string{"b/db 80/tcp, 81/tcp"},
		},
		"a revoked connection": {
			drops{drop("gone/web", "b/db", 80), drop("gone/web", "b/db", 80, func(f *varvev1.Flow) { f.DropReason = "policy revoked" })},
			[]string{"b/db 80/tcp"},
		},
		"two causes": {
			drops{drop("gone/web", "b/db", 80), drop("gone/web", "b/db", 81, func(f *varvev1.Flow) { f.DropReason = "conntrack full" })},
			[]string{"b/db 80/tcp", "b/db 81/tcp"},
		},
		"no ports": {drops{drop("a/web", "gone/db", 0, func(f *varvev1.Flow) { f.Protocol = "GRE" })}, []string{"a/web gre"}},
		"the client's own proxy": {
			drops{drop("a/web", "b/dns", 53, func(f *varvev1.Flow) { f.Direction, f.Dns = "egress", new(varvev1.FlowQuestion) })},
			[]string{"a/web 53/tcp"},
		},
		"multicast":    {drops{drop("a/web", "", 133, func(f *varvev1.Flow) { f.Destination.Address = "ff02::2" })}, nil},
		"late packets": {drops{drop("a/web", "b/db", 40000, func(f *varvev1.Flow) { f.Untracked = true })}, nil},
	} {
		if diff := cmp.Diff(c.want, dropEventDescribe(noticesOf(&sample{flows: c.drops}, uidOfAll))); diff != "" {
			t.Errorf("%s: (-want +got)\n%s", name, diff)
		}
	}
}

// playRound returns the pods that get an event.
func playRound(h dropHistory, s *sample, now time.Time) (pods []string) {
	for _, n := range h.choose(h.due(noticesOf(s, uidOfAll), now)) {
		h.record(n, now, true)
		pods = append(pods, n.pod)
	}
	return pods
}

func TestARepeatWaitsAndNeedsANewDrop(t *testing.T) {
	h, start := newHistory(), time.Unix(1000, 0)
	for _, c := range []struct {
		after  time.Duration
		dropNS int64
		want   int
	}{{0, 1, 2}, {interval, 2, 0}, {repeatAfter, 3, 2}, {3 * repeatAfter, 3, 0}} {
		s := &sample{flows: []*varvev1.Flow{drop("a/web", "b/db", 80, func(f *varvev1.Flow) { f.LastUnixNs = c.dropNS })}}
		if got := playRound(h, s, start.Add(c.after)); len(got) != c.want {
			t.Errorf("after %v: events for %v, want %d", c.after, got, c.want)
		}
	}
	h.forget(start.Add(repeatAfter + forgetAfter + 1))
	if left := len(h.notices) + len(h.lines) + len(h.clients); left != 0 {
		t.Errorf("%d entries outlive their events", left)
	}
}

func TestAScanOfAllNamespacesUsesOnlyItsShare(t *testing.T) {
	s := &sample{broken: map[droppedConnection]bool{{from: "scan/web", to: "scan/db", port: "80/tcp"}: true}}
	for i := range 200 {
		s.flows = append(s.flows, drop("scan/nmap", fmt.Sprintf("team%d/api", i), 22), drop("scan/nmap", fmt.Sprintf("zoo/api%d", i), 22))
	}
	s.flows = append(s.flows, drop("zoo/web", "zoo/db", 80), drop("scan/web", "scan/db", 80))
	got := playRound(newHistory(), s, time.Unix(1000, 0))
	if want := []string{"scan/web", "zoo/web", "scan/db", "zoo/db"}; !slices.Equal(got[:4], want) || len(got) > maxEvents {
		t.Errorf("events for %v, want at most %d, and first for %v", got, maxEvents, want)
	}
}

func TestEachNamespaceAndPodGetsItsTurn(t *testing.T) {
	s, h := new(sample), newHistory()
	for i := range 3 * maxQuestions {
		s.flows = append(s.flows, drop(fmt.Sprintf("team%d/web-0", i), "gone/db", 80), drop(fmt.Sprintf("team%d/web-1", i), "gone/db", 80))
	}
	served := map[string]bool{}
	for round := range 3 {
		for _, pod := range playRound(h, s, time.Unix(int64(1000+round), 0)) {
			served[pod] = true
		}
	}
	if len(served) != len(s.flows) {
		t.Errorf("%d of %d pods have an event", len(served), len(s.flows))
	}
}

func TestWhatAClientChoosesStaysText(t *testing.T) {
	n := noticesOf(&sample{flows: []*varvev1.Flow{drop("a/web", "b/db", 80)}}, uidOfAll)[0]
	const command = "See: kubectl varve audit why -n a --from a/web --to b/db --port 80/tcp"
	for path, want := range map[string]string{
		"/orders/1":                    command + " --method GET --path /orders/1",
		"/$(reboot)":                   command,
		"/a\x1b[2J\nb":                 command,
		"/" + strings.Repeat("x", 999): command,
	} {
		refusal := &varvev1.TrafficRefusal{
			Kind: varvev1.TrafficRefusal_REQUEST, Text: "GET " + path, Question: &varvev1.RequestQuestion{Method: "GET", Path: path},
		}
		w := warningOf(n, &varvev1.ExplainTrafficResponse{To: "b/db", Refusal: refusal})
		if w.Advice != want || strings.ContainsAny(w.Message, "\x1b\n") || len(w.Message) > 2*maxClientBytes {
			t.Errorf("path %.20q: %q, %q", path, w.Message, w.Advice)
		}
	}
}

func TestAnEventHasNoValueOfARule(t *testing.T) {
	n := noticesOf(&sample{flows: []*varvev1.Flow{drop("a/web", "b/db", 80)}}, uidOfAll)[0]
	for rules, want := range map[string]string{
		"http(GET /a)": "only for http(GET /a).",
		"http(GET /a, /b authorization=Bearer sesame)": "only for other requests.",
	} {
		refused := finding.Refusal{Kind: finding.RequestRefused, Direction: "ingress", Subject: "b/db", Wanted: []string{rules}}
		w := warningOf(n, &varvev1.ExplainTrafficResponse{To: "b/db", Why: &varvev1.WhyResponse{Findings: finding.Encode(refused)}})
		if !strings.HasSuffix(w.Message, want) {
			t.Errorf("%s: %s", rules, w.Message)
		}
	}
}

func dropEventPortsOf(n *notice) string {
	text, more := n.lowestPorts()
	if more > 0 {
		text += fmt.Sprintf(" and at least %d more", more)
	}
	return text
}
