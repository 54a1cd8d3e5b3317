package releases

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/version"
)

// Today's binary must open everything that a release has stored, and give the release's answers about it.
func TestStoredData(t *testing.T) {
	if *recordFlag != "" {
		record(t, *recordFlag)
	}
	t.Parallel()
	checks := map[string]func(*mixedCluster, *recording){
		"files": checkFiles, "agents": checkAgents, "snapshot": checkSnapshot, "export": checkExport,
	}
	for _, release := range version.Releases() {
		for name := range scenarios(release) {
			for way, check := range checks {
				t.Run(release+"/"+name+"/"+way, func(t *testing.T) {
					t.Parallel()
					w := newMixedCluster(t)
					check(w, w.open(archivePath(release, name)))
				})
			}
		}
	}
}

// The stored certificates and tokens expire, and the records get older than any default limit. The data must open all
// the same. So TestStoredData does not depend on the date either.
func TestStoredDataYearsLater(t *testing.T) {
	t.Parallel()
	for _, release := range version.Releases() {
		for name := range scenarios(release) {
			t.Run(release+"/"+name, func(t *testing.T) {
				t.Parallel()
				w := newMixedCluster(t)
				w.later = 3 * 365 * 24 * time.Hour
				checkAgents(w, w.open(archivePath(release, name)))
			})
		}
	}
}

// Each release of the changelog is in testbin.Releases, so TestStoredData opens its data.
func TestEveryReleaseIsListed(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	headings := regexp.MustCompile(`(?m)^## (\S+) - \d{4}`).FindAllStringSubmatch(string(changelog), -1)
	if len(headings) == 0 {
		t.Fatal("CHANGELOG.md has no release")
	}
	for _, heading := range headings {
		if !slices.Contains(version.Releases(), heading[1]) {
			t.Errorf("release %s has no stored data; testdata/README.md says how to add it", heading[1])
		}
	}
}

// checkFiles asks the questions that need no agent.
func checkFiles(w *mixedCluster, r *recording) {
	w.compare(r, func(a *answer) bool { return a.Agent == "" })
}

// checkAgents starts agents on the state directories. They must answer as before, and work.
func checkAgents(w *mixedCluster, r *recording) {
	machines := w.boot(today, r)
	n1 := machines[0]
	connected := slices.ContainsFunc(r.Machines, func(m storedMachine) bool { return m.Name == "e1" })
	if connected {
		w.voters(n1, 3)
	}
	w.compare(r, func(a *answer) bool { return a.Agent != "" })

	for _, m := range machines {
		w.deleteEndpoints(m)
		w.Eventually("a good status of "+m.Name, func(context.Context) error {
			_, err := m.Varve(w.Context(), "status", "--verify")
			return err
		})
	}
	// Each scenario deletes this policy after it has saved the snapshot.
	w.VarveLine(n1, "snapshot restore --only namespace,policy "+filepath.Join(w.Dir, snapshotFile))
	w.VarveLine(n1, "policy get cnp/shop/guard")
	if connected {
		w.checkTraffic(machines[3], machines[4])
	}
	w.VarveLine(n1, "log verify")
	if r.Archive {
		w.archived(n1, "policy get cnp/shop/guard")
	}
}

// deleteEndpoints deletes the stored endpoints of a node, whose containers no longer exist.
func (w *mixedCluster) deleteEndpoints(m *testcluster.Machine) {
	w.Helper()
	var list struct {
		Endpoints []struct{ Namespace, Name, Node string }
	}
	w.Must(json.Unmarshal([]byte(w.VarveLine(m, "endpoint list -o json")), &list))
	for _, e := range list.Endpoints {
		if e.Node == m.Name {
			w.VarveLine(m, "endpoint delete "+e.Namespace+"/"+e.Name)
		}
	}
}

// checkTraffic connects new containers on a node of each cluster. The stored policies must hold between them.
func (w *mixedCluster) checkTraffic(west, east *testcluster.Machine) {
	w.connected(east)
	db, client, stranger := w.run(west, "db"), w.run(east, "client"), w.run(east, "stranger")
	w.reaches(client, port80(db.IPv4))
	w.blocked(stranger, port80(db.IPv4))
}

// checkSnapshot makes a state directory from the snapshot.
func checkSnapshot(w *mixedCluster, r *recording) {
	w.checkMadeBy(r, "snapshot restore --unverified "+filepath.Join(w.Dir, snapshotFile)+" --state-dir")
}

// A node that is restored under a new name joins the nodes of the snapshot, and gets ranges that none of them has.
func TestRestoreUnderAnotherName(t *testing.T) {
	t.Parallel()
	w := newMixedCluster(t)
	old, file := w.AddMachine("n1"), filepath.Join(w.Dir, "saved.varve")
	flags := []string{"--dns-proxy=off", "--bpf-lb-sock=false"}
	w.start(old, today, flags...)
	w.VarveLine(old, "snapshot save -f "+file)
	old.Agent.Stop()

	m := w.AddMachine("n2")
	w.Must(os.RemoveAll(m.State()))
	w.VarveLine(old, "snapshot restore --unverified "+file+" --node-name n2 --state-dir "+m.State())
	w.start(m, today, flags...)
	w.VarveLine(m, "node remove n1")
	w.start(m, today, flags...)
	w.reaches(w.run(m, "client"), port80(w.run(m, "db").IPv4))
}

// checkExport makes a state directory from the export.
func checkExport(w *mixedCluster, r *recording) {
	w.checkMadeBy(r, "log backup --log "+filepath.Join(w.Dir, exportFile)+" --log-node n1")
}

// checkMadeBy starts an agent on the directory that a command makes. The agent must know the state that the release had
// at the revision of the snapshot, and accept changes.
func (w *mixedCluster) checkMadeBy(r *recording, command string) {
	m := w.AddMachine("n1")
	w.Must(os.RemoveAll(m.State()))
	w.VarveLine(m, command+" "+m.State())
	m.Binary = today
	w.Must(m.Start("--dns-proxy=off", "--bpf-lb-sock=false"))
	hasPeers := len(r.Machines) > 1 || r.LostPeer
	testwait.Until(w, "the agent, or its question whether the other voters are gone", func(ctx context.Context) error {
		out, err := m.Varve(ctx, "log", "tail")
		if _, revision, asks := strings.Cut(out, "confirm-backup "); err != nil && asks && hasPeers {
			_, err = m.Varve(ctx, "log", "confirm-backup", strings.Fields(revision)[0])
		}
		return err
	})
	w.Ready(m)
	if rules := w.in(m.NS, "nft list ruleset"); !strings.Contains(rules, "masquerade") {
		w.Errorf("a new node must have today's defaults, but does not masquerade:\n%s", rules)
	}
	// The first of these questions is about the revision of the snapshot.
	want := r.Answers[slices.IndexFunc(r.Answers, func(a answer) bool { return a.Agent == "n1" && strings.HasPrefix(a.Command, "audit at") })]
	w.compare(&recording{Answers: []answer{want}}, func(*answer) bool { return true })
	w.VarveLine(m, "namespace apply new")
}

// compare asks today's binary some questions of a recording, in another time zone than that of the recording.
func (w *mixedCluster) compare(r *recording, selected func(*answer) bool) {
	w.Helper()
	asked := 0
	for _, want := range r.Answers {
		if !selected(&want) {
			continue
		}
		asked++
		got, said := w.ask(today, "Asia/Kathmandu", want.question)
		want = withCodeOfOutcome(withHealthyNode(want))
		output := corrected(want)
		if r.TypedWhy {
			output = withoutWhyWording(want.Command, output)
		}
		wrong := differences("", output, got.Output)
		if got.ExitCode != want.ExitCode {
			wrong = append(wrong, fmt.Sprintf("exit code %d, want %d", got.ExitCode, want.ExitCode))
		}
		if len(wrong) > 0 {
			w.Errorf("varve %s (agent %q):\n%s\n%s", want.Command, want.Agent, strings.Join(wrong[:min(len(wrong), 10)], "\n"), said)
		}
	}
	if asked == 0 {
		w.Error("the recording has no such question")
	}
}

// falseAlarms are what `log verify` of a release says about a healthy worker, and about one of several voters.
var falseAlarms = regexp.MustCompile(`n4/state/log/raft.db is missing|n1/state/log: raft.db belongs to the members`)

// withHealthyNode corrects such an answer.
func withHealthyNode(a answer) answer {
	if len(a.Output) != 1 || !strings.HasPrefix(a.Command, "log verify") {
		return a
	}
	verdict, _ := a.Output[0].(map[string]any)
	if problem, _ := verdict["problem"].(string); falseAlarms.MatchString(problem) {
		verdict = maps.Clone(verdict)
		verdict["problem"] = ""
		a.Output, a.ExitCode = []any{verdict}, 0
	}
	return a
}

// withCodeOfOutcome gives an answer of `audit why` or `audit bisect` the exit code that its outcome has today (CHANGELOG.md).
func withCodeOfOutcome(a answer) answer {
	isBisect := strings.HasPrefix(a.Command, "audit bisect")
	if len(a.Output) != 1 || (!isBisect && !strings.HasPrefix(a.Command, "audit why")) {
		return a
	}
	response, _ := a.Output[0].(map[string]any)
	evidence, _ := response["evidence"].(map[string]any)
	switch {
	case response["outcome"] == "allowed" && evidence["failing"] == true:
		a.ExitCode = 1
	case isBisect && a.ExitCode <= 1:
		a.ExitCode = map[bool]int{true: 0, false: 1}[response["outcome"] == "allowed"]
	}
	return a
}

// corrected returns what an answer must be today (CHANGELOG.md). For one question, releases report a flip in the
// middle of one apply, between the policy that isolates the server and the one that allows the client. The last true
// flip is the creation of the server.
func corrected(a answer) any {
	list := a.Output
	if len(list) != 1 || !strings.HasPrefix(a.Command, "audit why") {
		return a.Output
	}
	why, _ := list[0].(map[string]any)
	flip, _ := why["flip"].(map[string]any)
	if event, _ := flip["event"].(map[string]any); event["stream"] != "policy/cnp/shop/from-east" || flip["after"] != "allowed" {
		return a.Output
	}
	why = maps.Clone(why)
	why["heldFrom"] = "17"
	why["flip"] = map[string]any{
		"revision": "17", "before": "absent", "after": "allowed",
		"event": map[string]any{"kind": "endpoint-created", "stream": "endpoint/shop/db"},
	}
	return []any{why}
}
