package main

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
)

// story writes a state directory with one step every ten seconds, and returns it with the time of each step.
//
//	ok, drop     a flow from web-0 to db-0; ok:1 and drop:1 are from web-1
//	refuse       as ok, and db-0 refuses the connections
//	idle         web-0 does not try
//	+anna        anna applies a policy that isolates db
//	~anna        anna applies one that allows only web-0
//	-anna        bob deletes anna's policy
//	new, gone    web-1 is created, web-0 is deleted
func story(t *testing.T, steps string) (dir string, times []time.Time) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir = t.TempDir()
	h, err := history.Open(filepath.Join(dir, "log", "history"), 0, slog.New(slog.DiscardHandler))
	must(err)
	s, w, at := shape{size: 2}, &logWriter{history: h, state: fsm.New(cluster)}, time.Now().Add(-4*time.Minute).Truncate(time.Second)
	must(os.MkdirAll(filepath.Join(dir, "flows"), 0o755))
	file, err := os.Create(filepath.Join(dir, "flows", flows.FileName(at.UnixNano())))
	must(err)
	record := flows.NewWriter(file)
	w.fact(at, &eventpb.Event{
		Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: node, EndpointCidrs: []string{"10.1.0.0/16"}}},
	})
	w.endpoint(at, "team-00", "web-0", netip.MustParseAddr("10.1.0.0"))
	w.endpoint(at, "team-00", "db-0", netip.MustParseAddr("10.1.0.1"))
	manifest := func(name, rule string) string {
		return fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: %s, namespace: team-00},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [%s]}}`, name, rule)
	}
	must(record.Write(at.UnixNano(), at.Add(10*time.Second).UnixNano(), nil)) // else the record has a gap that hides flows
	for step := range strings.FieldsSeq(steps) {
		at = at.Add(10 * time.Second)
		times = append(times, at)
		var seen []flows.Flow
		switch name := step[1:]; {
		case step[0] == '+':
			w.policy(at, name, manifest(name, "{}"))
		case step[0] == '~':
			w.policy(at, name, manifest(name, "{fromEndpoints: [{matchExpressions: [{key: new, operator: DoesNotExist}]}]}"))
		case step[0] == '-':
			policies, _, err := policy.Parse("policy.yaml", []byte(manifest(name, "{}")), policy.Options{Cluster: cluster})
			must(err)
			w.change(at, "bob", &eventpb.Event{
				Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: policies[0].Set.Ref}},
			})
		case step == "idle":
		case step == "new":
			w.fact(at, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
				Ref:         &eventpb.EndpointRef{Namespace: "team-00", Name: "web-1"},
				Incarnation: 1,
				Node:        node,
				Labels:      map[string]string{"app": "web", "new": "yes"},
				Addresses:   [][]byte{newPod.AsSlice()},
				Mac:         []byte{2, 0, 0, 0, 0, 9},
			}}})
		case step == "gone":
			ref := &eventpb.EndpointRef{Namespace: "team-00", Name: "web-0"}
			w.fact(at, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{Ref: ref, Incarnation: 1}}})
		default:
			f := s.flow(line{0, 1}, at, strings.HasPrefix(step, "drop"), 2)
			if strings.HasSuffix(step, ":1") {
				f.Src, f.SrcName = newPod, "team-00/web-1"
			}
			f.FirstRevision, f.LastRevision = w.revisionAt(f.FirstNS), w.revisionAt(f.LastNS)
			if step == "refuse" {
				f.Replies.Refused = flows.Tally{Count: f.Count, LastNS: f.LastNS, Revision: f.LastRevision}
			} else if f.Verdict == flows.Forwarded {
				f.Replies.Answered = flows.Tally{Count: f.Count, LastNS: f.LastNS, Revision: f.LastRevision}
			}
			seen = append(seen, f)
		}
		other := s.flow(line{1, 0}, at, false, 1)
		other.FirstRevision, other.LastRevision = w.revisionAt(other.FirstNS), w.revisionAt(other.LastNS)
		must(record.Write(at.UnixNano(), at.Add(10*time.Second).UnixNano(), append(seen, other)))
	}
	must(w.err)
	must(h.Close())
	must(file.Close())
	return dir, times
}

// An explanation has the beginning and the end of the last outage of a line, and the beginnings of earlier ones.
func TestOutagesOfALine(t *testing.T) {
	t.Parallel()
	for steps, want := range map[string]string{ // the numbers of steps
		"ok +anna drop":                               "began 1",
		"ok +anna drop -anna":                         "began 1, allowed 3",
		"ok +anna drop -anna ok +carol drop -carol":   "began 5, allowed 7",
		"ok +anna drop -anna +carol drop":             "began 4, earlier 1",
		"ok +anna drop -anna +carol":                  "began 4, earlier 1",
		"ok +anna drop -anna +dave -dave +carol drop": "began 6, earlier 1",
		"ok +anna drop +carol -anna":                  "began 1",
		"ok +anna drop gone":                          "began 1, absent 3",
		"ok +anna drop new gone":                      "began 1",
		"ok +anna drop new gone -anna":                "began 1, allowed 5",
		"ok +anna drop new gone drop:1 -anna":         "began 1, allowed 6",
		"ok +anna drop -anna +carol new gone drop:1":  "began 4, earlier 1",
		"new ok +anna drop:1 drop ~anna":              "began 2",
	} {
		dir, times := story(t, steps)
		request := &varvev1.ExplainTrafficRequest{From: "team-00/web", To: "team-00/db", Port: "5432/tcp"}
		r, err := clientOf(t, dir).Traffic.Explain(t.Context(), connect.NewRequest(request))
		if err != nil {
			t.Fatalf("%s: %v", steps, err)
		}
		step := func(f *varvev1.AuditFlip) int64 {
			return (f.GetTimeUnixNs() - times[0].UnixNano()) / int64(10*time.Second)
		}
		got := fmt.Sprint(r.Msg.Problem, "began ", step(r.Msg.Why.GetFlip()))
		if end := r.Msg.Ended; end != nil {
			got += fmt.Sprint(", ", end.After, " ", step(end))
		}
		for _, f := range r.Msg.Earlier {
			got += fmt.Sprint(", earlier ", step(f))
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", steps, got, want)
		}
	}
}

// The page takes the time and the author of an outage from one answer, and knows when it is over.
func TestRepairedLine(t *testing.T) {
	t.Parallel()
	b := openBrowser(t, 1440, 900)
	var times []time.Time
	open := func(steps string) {
		var dir string
		dir, times = story(t, steps)
		b.call("Page.navigate", map[string]any{"url": pageOf(t, clientOf(t, dir))}, nil)
	}
	says := func(before string, step int, after string) {
		t.Helper()
		b.waits(fmt.Sprintf(`new RegExp("%s ([^.]*, )?" + new Date(%d).toTimeString().slice(0, 8) + ", %s").test(document.body.innerText)`,
			before, times[step].UnixMilli(), after), fmt.Sprintf("to say %q, the time of step %d, and %q", before, step, after))
	}
	const bothBlamed = `document.body.innerText.match(/drops began/g)?.length === 2`

	open("ok +anna drop -anna ok +carol drop -carol ok")
	says("Was broken from", 5, "when carol added policy team-00/carol")
	says("Repaired at", 7, "when bob deleted policy team-00/carol")
	b.sees("Nothing is broken")
	b.waits(bothBlamed, "to blame both changes")
	b.holds(`!document.querySelector(".card, .line.broken")`, "calls nothing broken")
	b.photographs("repaired")
	b.clicks("#over + .rows button", "team-00/db")
	b.sees("✓ Repaired")
	b.run(fmt.Sprintf(`location.hash = "range=900&at=" + new Date(%d).toISOString()`, times[2].Add(5*time.Second).UnixMilli()))
	says("Since", 1, "when anna added policy team-00/anna")
	b.waits(`document.querySelectorAll(".mark.hot").length === 2`, "to have a mark for each outage")

	open("ok +anna drop -anna +carol drop") // nothing has passed between the two
	says("Since", 4, "when carol added policy team-00/carol")
	b.waits(bothBlamed, "to blame both changes")

	open("ok +anna +carol new gone drop:1") // two breaks, and another pod
	says("Since", 1, "when anna added policy team-00/anna")
	b.clicks(".card", "team-00/db")
	b.sees("varve undo 4 5")
	b.sees("The trigger, but not the cause")

	open("+anna drop -anna ok +carol drop") // it was refused before it first worked
	says("Since", 4, "when carol added policy team-00/carol")
	b.waits(`!!document.querySelector(".line.broken")`, "to draw the broken line") // the map may come after the text
	b.holds(`!/always refused|never worked/i.test(document.body.innerText)`, "knows that the line has worked")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

// A line whose connections are allowed, but refused by the server, is not drawn as healthy until one is answered.
func TestFailingLine(t *testing.T) {
	t.Parallel()
	b := openBrowser(t, 1440, 900)
	open := func(steps string) {
		dir, _ := story(t, steps)
		b.call("Page.navigate", map[string]any{"url": pageOf(t, clientOf(t, dir))}, nil)
	}
	open("")
	b.sees("No flows are recorded")

	open("ok refuse refuse")
	b.sees("team-00/web can’t reach team-00/db")
	b.waits(`document.querySelectorAll(".line.failing").length === 1`, "to draw the failing line")
	b.clicks(".card", "nothing listens")
	b.sees("✕ Allowed, but fails")
	b.waits(`/nothing listens.*4 refused/is.test(document.querySelector("#evidence")?.innerText)`, "to show the evidence")
	b.photographs("failing")

	open("ok refuse ok")
	b.sees("Nothing is broken")
	b.holds(`!document.querySelector(".line.failing")`, "draws no failing line")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}
