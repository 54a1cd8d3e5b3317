package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/version"
)

// exitOf runs a command, and returns its output and its exit code.
func (w *testCluster) exitOf(m *testcluster.Machine, args ...string) (string, int) {
	w.Helper()
	out, err := m.Varve(w.Context(), args...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out, exit.ExitCode()
	} else if err != nil {
		w.Fatal(err)
	}
	return out, 0
}

// replays waits until a replay has an exit code and these groups. For connections that were denied it does not
// compare the count, since that is one of packets.
func (w *testCluster) replays(m *testcluster.Machine, args string, code int, want ...string) *varvev1.Coverage {
	w.Helper()
	r := new(varvev1.AuditReplayResponse)
	w.Eventually(fmt.Sprintf("audit replay %s on %s gives %q", args, m.Name, want), func(context.Context) error {
		out, exit := w.exitOf(m, strings.Fields("audit replay -o json "+args)...)
		if err := protojson.Unmarshal([]byte(out), r); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var got []string
		for _, g := range r.Groups {
			text := strings.ReplaceAll(fmt.Sprint(g.From, " ", g.To, " ", g.Is), "default/app=", "")
			if g.Was == "allowed" {
				text += fmt.Sprint(" ", g.Events)
			}
			if g.Port == "80/tcp" { // the nodes' probes use others
				got = append(got, text)
			}
		}
		if slices.Sort(got); exit != code || !slices.Equal(got, want) {
			return fmt.Errorf("exit code %d: %s", exit, out)
		}
		return nil
	})
	return r.Coverage
}

// whatIf writes a policy to a file, and returns its path.
func (w *testCluster) whatIf(name, spec string) string {
	w.Helper()
	text := fmt.Sprintf(`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": %q}, "spec": %s}`, name, spec)
	return w.File(name+".json", text)
}

// connects opens one TCP connection from a container to port 80 of another.
func (w *testCluster) connects(from, to *container) {
	w.Helper()
	w.Must(from.NS.ExchangeTCP(netip.AddrPortFrom(to.addrs[0], 80), patience))
}

const closeDB = `{"endpointSelector": {"matchLabels": {"app": "db"}}, "ingress": [{}]}`

// Replay, suggest and the counts of policies are about all nodes, whichever node is asked.
func TestAnswersCoverTheCluster(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2, n3 := w.nodes[0], w.join("n2"), w.join("n3")
	w.voters(3) // until then the agents start again
	web, stranger, jailed := w.run(n2, "web"), w.run(n2, "stranger"), w.run(n2, "jailed")
	db, cron := w.run(n3, "db"), w.run(n3, "cron")
	w.policy(n1, "db", `{"endpointSelector": {"matchLabels": {"app": "db"}},
		"ingress": [{"fromEndpoints": [{"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "cron"]}]}]}]}`)
	w.policy(n1, "jail", `{"endpointSelector": {"matchLabels": {"app": "jailed"}}, "egress": [{}]}`)
	w.equal()
	for _, from := range []*container{web, web, web, cron} {
		w.connects(from, db)
	}
	for _, to := range []*container{db, cron} {
		w.Must(refused(jailed.NS, to.addrs[0]))
	}
	w.Must(refused(stranger.NS, db.addrs[0]))

	closed := w.whatIf("db", closeDB)
	for _, m := range w.nodes {
		// The stranger's packets have left their node, but were never let in.
		if c := w.replays(m, closed, 1, "cron db denied 1", "web db denied 3"); len(c.Nodes) != 3 || c.Incomplete {
			t.Errorf("%s covers %v", m.Name, c)
		}
	}
	w.replays(n1, closed+" --this-node", 0)
	w.replays(n1, "--delete db", 1, "stranger db allowed")
	w.replays(n1, "--delete jail", 1, "jailed cron allowed") // db's node has never seen it, and would drop it
	w.replays(n1, "--delete jail,db", 1, "jailed cron allowed", "jailed db allowed", "stranger db allowed")
	out, code := w.exitOf(n1, "policy", "suggest")
	_, forDB, _ := strings.Cut(out, "name: seen-db")
	forDB, _, _ = strings.Cut(forDB, "---")
	allowsClients := strings.Contains(forDB, "app: web") && strings.Contains(forDB, "app: cron")
	allowsRefused := strings.Contains(forDB, "stranger") || strings.Contains(forDB, "jailed")
	rightPolicy := allowsClients && !allowsRefused
	if code != 0 || !strings.Contains(out, "Covers 3 nodes") || !rightPolicy {
		t.Errorf("policy suggest exits with %d:\n%s", code, out)
	}
	for line := range strings.Lines(w.Varve(n1, "policy", "list")) {
		if !strings.HasSuffix(line, " 1\n") && !strings.HasPrefix(line, "KIND") {
			t.Errorf("policy list prints %q, want one endpoint", line)
		}
	}
	w.Prints(n1, "policy get db", "1 on other nodes")
	diff := func(code int, want ...string) {
		t.Helper()
		out, exit := w.exitOf(n1, "policy", "diff", "/dev/null", closed, "--socket", n1.Socket(), "-o", "markdown")
		if exit != code || slices.ContainsFunc(want, func(part string) bool { return !strings.Contains(out, part) }) {
			t.Errorf("policy diff exits with %d, want %d and %q:\n%s", exit, code, want, out)
		}
	}
	diff(1, "app=web", "app=cron", "Covers 3 nodes")

	// The server's record still has the connections of a dead node's clients.
	n2.Agent.Kill()
	if c := w.replays(n1, closed, 1, "cron db denied 1", "web db denied 3"); !c.Incomplete || c.Nodes[1].Problem == "" {
		t.Errorf("with a dead node the coverage is %v", c)
	}
	diff(1, "app=web", "INCOMPLETE: node n2")
	for _, command := range []string{"audit replay --delete jail", "policy suggest"} {
		out, code := w.exitOf(n1, strings.Fields(command)...)
		if code != 4 || !strings.Contains(out, "INCOMPLETE: node n2") || strings.Contains(out, "No recorded flow") {
			t.Errorf("%s exits with %d:\n%s", command, code, out)
		}
	}
	w.Start(n2, "--flow-store-max-bytes", "0")
	if c := w.replays(n2, closed, 1, "cron db denied 1", "web db denied 3"); !strings.Contains(c.Nodes[1].Problem, "records no flows") {
		t.Errorf("at a node without a record the coverage is %v", c)
	}
}

// A connection that is older than the period counts while it is open, and only once.
func TestReplayJudgesOpenConnections(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2", "--voter=false")
	web, db := w.run(n1, "web"), w.run(n2, "db")
	w.equal()
	var c net.Conn
	w.Must(web.NS.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(t.Context(), "tcp", netip.AddrPortFrom(db.addrs[0], 80).String())
		return err
	}))
	defer c.Close()
	closed := w.whatIf("db", closeDB)
	w.replays(n1, closed, 1, "web db denied 1")
	later := closed + " --since " + time.Now().UTC().Format(time.RFC3339Nano)
	w.replays(n1, later, 1, "web db denied 1")
	_ = c.Close()
	w.replays(n1, later, 0)
}

// The archive has the connections of a dead node, also after it has left the cluster.
func TestReplayReadsArchivedFlows(t *testing.T) {
	t.Parallel()
	archive := t.TempDir()
	flags := []string{"--archive", archive, "--archive-interval", "200ms"}
	w := found(t, flags...)
	n1, n2 := w.nodes[0], w.join("n2", append(flags, "--voter=false")...)
	web, db := w.run(n2, "web"), w.run(n2, "db")
	w.equal()
	w.connects(web, db)
	w.connects(web, db)
	closed := w.whatIf("db", closeDB)
	for _, m := range w.nodes { // the second one is a worker
		w.replays(m, closed, 1, "web db denied 2")
	}
	n2.Agent.Stop() // it sends its last summary
	if c := w.replays(n1, closed, 1, "web db denied 2"); !c.Nodes[1].Archived || c.Nodes[1].Problem == "" {
		t.Errorf("with a dead node the coverage is %v", c)
	}
	w.Varve(n1, "node", "remove", "n2")
	if c := w.replays(n1, closed, 1, "web db denied 2"); !c.Nodes[1].Archived || c.Incomplete {
		t.Errorf("after the node has left the coverage is %v", c)
	}
	n1.Agent.Stop()
	replay := exec.Command(binary, "audit", "replay", closed, "--log", archive)
	if out, _ := replay.CombinedOutput(); replay.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "app=web") {
		t.Errorf("a replay of the archive exits with %d:\n%s", replay.ProcessState.ExitCode(), out)
	}
}

// A node whose agent is dead keeps its tables. That matters only to the questions whose answers have changed since.
func TestAVerdictDoubtsANodeThatIsBehind(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2")
	w.Connect(n1, "web", "web")
	w.Connect(n2, "db", "db")
	w.Connect(n2, "cache", "cache")
	w.Eventually("the report of n2", func(ctx context.Context) error {
		s, err := n1.ClusterStatus(ctx)
		if err != nil || slices.ContainsFunc(s.Nodes, func(n *varvev1.ClusterNode) bool { return n.Revision < s.Revision }) {
			return fmt.Errorf("%v: %w", s, err)
		}
		return nil
	})
	n2.Agent.Kill()
	closed := w.File("closed.yaml", "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: db}, "+
		"spec: {podSelector: {matchLabels: {app: db}}}}")
	if out, code := w.exitOf(n1, "apply", "--wait", closed); code != 4 || !strings.Contains(out, "node n2 may not enforce it yet") {
		t.Errorf("apply exits with %d:\n%s", code, out)
	}
	if out, code := w.exitOf(n1, strings.Fields("policy delete np/default/gone --ignore-not-found")...); code != 4 {
		t.Errorf("a repeated deletion exits with %d:\n%s", code, out)
	}
	for _, command := range []string{"policy verdict", "audit why", "audit bisect"} {
		for server, want := range map[string]int{"db": 4, "cache": 0} {
			out, code := w.exitOf(n1, strings.Fields(command+" --from web --port 80 --to "+server)...)
			if code != want || strings.Contains(out, "n2 has not confirmed revision") != (want == 4) {
				t.Errorf("%s about %s exits with %d, want %d:\n%s", command, server, code, want, out)
			}
		}
	}
}

// Nodes of the last release and of this version test each other's changes, and each answer is certain.
func TestReplayBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1 := w.machine("n1")
	n1.Binary = testbin.Release(t, version.LastRelease())
	w.Start(n1)
	n2 := w.join("n2", "--voter=false")
	w.talks(n1, "a")
	w.talks(n2, "b")
	for _, m := range []*testcluster.Machine{n1, n2} {
		w.replays(m, w.whatIf("all", closeAll), 1, "a adb denied 1", "b bdb denied 1")
		w.replays(m, w.whatIf("nobody", closeNobody), 0)
	}
}
