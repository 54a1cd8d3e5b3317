package blame

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/verdict/finding"
)

const guardLog = "log tail -n 100 --stream note/varve/guard"

// guardedPair is a cluster in which the pod "client" dials the pod "web" all the time.
type guardedPair struct {
	*testcluster.Kit
	nodes []*testcluster.Machine
	from  *testns.NS
	to    netip.AddrPort
}

func newGuardedPair(t *testing.T, nodes int) *guardedPair {
	p := &guardedPair{Kit: testcluster.NewKitOf(t, binary)}
	p.Settings = testcluster.BusyMachine
	for i := range nodes {
		m := p.AddMachine(fmt.Sprint("n", i+1))
		var flags []string
		if i > 0 {
			flags = p.Invitation(p.nodes[0], "--voter")
		}
		p.Start(m, flags...)
		p.nodes = append(p.nodes, m)
	}
	last := p.nodes[nodes-1]
	if nodes == 3 { // a node restarts to get its vote
		p.Eventually("three voters", func(ctx context.Context) error { return hasVoters(ctx, p.nodes[0], nodes) })
		p.Ready(last)
	}
	web, addr := p.ConnectByAPI(last, "web", map[string]string{"app": "web"})
	p.from, _ = p.ConnectByAPI(last, "client", map[string]string{"app": "client"})
	p.to = netip.AddrPortFrom(addr, 8080)
	p.EchoTCP(web, 8080, addr)
	p.wantWorking()
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for timing.Sleep(t.Context(), requestEvery) {
			_ = p.from.ExchangeTCP(p.to, dialLimit) // it fails while a change is harmful
		}
	}()
	return p
}

func (p *guardedPair) wantWorking() {
	p.Helper()
	p.Eventually("the connection", func(context.Context) error { return p.from.ExchangeTCP(p.to, dialLimit) })
}

func (p *guardedPair) policyFile(name, spec string) string {
	return p.File(name+".yaml", strings.Replace(netpol(name, spec), "NS", "default", 1))
}

// apply starts `varve policy apply --watch`.
func (p *guardedPair) apply(at *testcluster.Machine, watch string, args ...string) *running {
	return startVarve(p.Test, at, append([]string{"policy", "apply", "--watch", watch}, args...)...)
}

// awaitNotes waits until the notes of guards at a node have a text some times.
func (p *guardedPair) awaitNotes(at *testcluster.Machine, times int, text string) {
	p.Helper()
	testwait.Within(p, 2*time.Minute, text, func(ctx context.Context) error {
		out, err := at.Varve(ctx, strings.Fields(guardLog)...)
		if err == nil && strings.Count(out, text) < times {
			return fmt.Errorf("not in:\n%s", out)
		}
		return err
	})
}

// wantInTimeline checks the texts of the events that the web UI shows.
func (p *guardedPair) wantInTimeline(texts ...string) {
	p.Helper()
	resp, err := p.nodes[0].Client.Traffic.Timeline(p.Context(), connect.NewRequest(new(varvev1.TimelineRequest)))
	p.Must(err)
	for _, text := range texts {
		if !slices.ContainsFunc(resp.Msg.Changes, func(e *varvev1.AuditEvent) bool { return strings.Contains(e.Text, text) }) {
			p.Errorf("the timeline lacks %q: %v", text, resp.Msg.Changes)
		}
	}
}

func TestAWatchedChangeTakesItselfBack(t *testing.T) {
	p := newGuardedPair(t, 1)
	n1, good := p.nodes[0], p.policyFile("web", admits("client", 8080))
	for range 2 { // the second is a retry
		p.apply(n1, "1s", "--request-id", "once", good).wantEnd(p.Test, finding.ExitWell, "is confirmed")
	}
	p.apply(n1, "1s", good).wantEnd(p.Test, finding.ExitWell, "nothing is watched")
	startVarve(p.Test, n1, "apply", "--watch", "1s", good).wantEnd(p.Test, finding.ExitWell, "nothing is watched")

	bad := []string{p.policyFile("other", isolatesOther), p.policyFile("web", admits("client", 8081))}
	p.apply(n1, "1m", bad...).wantEnd(p.Test, finding.ExitBroken, "broke default/client -> default/web:8080", "was reverted at revision")
	p.wantWorking()
	if list := p.VarveLine(n1, "policy list"); strings.Contains(list, "other") {
		t.Errorf("a part of the change has stayed:\n%s", list)
	}
	p.Prints(n1, "log tail", "is watched for 1m0s", "was reverted at revision", "guard:n1")
	p.wantInTimeline("is watched for 1m0s", "is confirmed", "was reverted at revision", "reverts revisions")

	p.Varve(n1, "policy", "apply", "--request-id", "plain", bad[0])
	p.apply(n1, "1s", "--request-id", "plain", bad[0]).wantEnd(p.Test, exit.No, "nothing watches it")
	p.apply(n1, "0s", good).wantEnd(p.Test, exit.Usage, "want 1s to 1h")
	forged := startVarve(p.Test, n1, "log", "append", "note", "--stream", "varve/guard/a", "--json", `{"events":1}`)
	if forged.wait() == exit.Yes || !strings.Contains(forged.stderr.String(), "only agents write") {
		t.Errorf("a user has written the note of a guard: %s%s", &forged.stdout, &forged.stderr)
	}
}

func TestAGuardOutlivesItsCommand(t *testing.T) {
	for _, signal := range []os.Signal{os.Interrupt, os.Kill} {
		t.Run(signal.String(), func(t *testing.T) {
			p := newGuardedPair(t, 1)
			n1 := p.nodes[0]
			// The change does harm only later, when another client than the usual one needs the server.
			rare, _ := p.ConnectByAPI(n1, "rare", map[string]string{"app": "rare"})
			dial := func(context.Context) error { return rare.ExchangeTCP(p.to, dialLimit) }
			p.Eventually("the rare connection", dial)
			command := p.apply(n1, "5m", p.policyFile("web", admits("client", 8080)))
			p.Eventually("the command's word", func(context.Context) error { return command.hasPrinted("watching the change") })
			p.Must(command.Process.Signal(signal))
			if signal == os.Interrupt {
				command.wantEnd(p.Test, exit.Failure, "the cluster still watches")
			} else {
				command.wait()
			}
			p.Eventually("the rare connection after the revert", dial)
			p.awaitNotes(n1, 1, "was reverted at revision")
		})
	}
}

func TestAGuardOutlivesItsLeader(t *testing.T) {
	p := newGuardedPair(t, 3)
	n1, n2, n3 := p.nodes[0], p.nodes[1], p.nodes[2]
	rare, _ := p.ConnectByAPI(n3, "rare", map[string]string{"app": "rare"})
	dial := func(context.Context) error { return rare.ExchangeTCP(p.to, dialLimit) }
	p.Eventually("the rare connection", dial)

	harmful := p.apply(n2, "2m", p.policyFile("web", admits("client", 8080)))
	harmless := p.apply(n2, "15s", p.policyFile("other", isolatesOther))
	p.awaitNotes(n3, 2, "is watched")
	p.Ready(n3)
	status, err := n1.ClusterStatus(p.Context())
	p.Must(err)
	if status.Leader != n1.Name {
		t.Fatalf("the leader is %q", status.Leader)
	}
	n1.Agent.Kill()
	testwait.Within(t, time.Minute, "the rare connection after the revert", dial)
	harmful.wantEnd(p.Test, finding.ExitBroken, "was reverted at revision")
	harmless.wantEnd(p.Test, finding.ExitUndecided, "is not confirmed", "n1 does not answer")
}

func TestAGuardOutlivesAllAgentsAndItsDeadline(t *testing.T) {
	p := newGuardedPair(t, 1)
	n1 := p.nodes[0]
	rare, _ := p.ConnectByAPI(n1, "rare", map[string]string{"app": "rare"})
	dial := func(context.Context) error { return rare.ExchangeTCP(p.to, dialLimit) }
	p.Eventually("the rare connection", dial)
	const watch = 5 * time.Second
	command := p.apply(n1, watch.String(), p.policyFile("web", admits("client", 8080)))
	p.Eventually("the command's word", func(context.Context) error { return command.hasPrinted("watching the change") })
	n1.Agent.Stop()
	for end := time.Now().Add(2 * watch); time.Now().Before(end); {
		if dial(p.Context()) == nil {
			t.Fatal("the change has done no harm")
		}
	}
	p.Restart(n1)
	p.Eventually("the rare connection after the revert", dial)
	command.wantEnd(p.Test, finding.ExitBroken, "was reverted at revision")
}

func TestAGuardSaysThatItCannotRevert(t *testing.T) {
	p := newGuardedPair(t, 1)
	n1 := p.nodes[0]
	rare, _ := p.ConnectByAPI(n1, "rare", map[string]string{"app": "rare"})
	p.Eventually("the rare connection", func(context.Context) error { return rare.ExchangeTCP(p.to, dialLimit) })
	command := p.apply(n1, "2m", p.policyFile("web", admits("client", 8080)))
	p.awaitNotes(n1, 1, "is watched")
	p.Varve(n1, "policy", "apply", p.policyFile("web", strings.Replace(admits("client", 8080), "8080}", "8080}, {port: 9090}", 1)))
	if rare.ExchangeTCP(p.to, dialLimit) == nil {
		t.Fatal("the change has done no harm")
	}
	command.wantEnd(p.Test, finding.ExitBroken, "could not be reverted", "has changed since")
	p.Prints(n1, "status", "could not be reverted")
}

func TestADelegateWatchesItsChanges(t *testing.T) {
	p := newGuardedPair(t, 1)
	n1, credential := p.nodes[0], filepath.Join(p.Dir, "team.pem")
	p.Varve(n1, "certificate", "create", "team", "--policies-in", "default", "-o", credential)
	t.Setenv("VARVE_CREDENTIAL", credential)
	as := []string{"--server", n1.Addr.String()}
	for _, apply := range [][]string{{"policy", "apply"}, {"apply"}} {
		args := slices.Concat(as, apply, []string{"--watch", "1m", p.policyFile("web", isolatesWeb)})
		startVarve(p.Test, n1, args...).wantEnd(p.Test, finding.ExitBroken, "was reverted at revision")
		p.wantWorking()
	}
}

// The session is older than the node's first policy, so no flow has recorded it.
func TestAGuardLetsItsAuthorBackIn(t *testing.T) {
	const onlyCluster = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: lock},
  spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}]}}`
	p := newGuardedPair(t, 1)
	n1, laptop := p.nodes[0], p.AddMachine("laptop")
	p.EchoTCP(n1.NS, 22, n1.Addr)
	session, err := laptop.NS.DialTCP(p.Context(), netip.AddrPortFrom(n1.Addr, 22))
	p.Must(err)
	defer session.Close()
	echo := func() error {
		p.Must(session.SetDeadline(time.Now().Add(30 * time.Second)))
		if _, err := session.Write([]byte("x")); err != nil {
			return err
		}
		_, err := io.ReadFull(session, make([]byte, 1))
		return err
	}
	p.Must(echo())
	command := p.apply(n1, "20s", p.File("lock.yaml", onlyCluster))
	p.Eventually("the command's word", func(context.Context) error { return command.hasPrinted("watching the change") })
	if err := echo(); err != nil {
		t.Errorf("the session: %v; flows:\n%s", err, p.VarveLine(n1, "observe --verdict DROPPED"))
	}
	command.wantEnd(p.Test, finding.ExitBroken, "node:n1:22", "was reverted at revision")
}

func TestTheLastReleaseGetsNoWatchedChange(t *testing.T) {
	k := testcluster.NewKitOf(t, binary)
	n1 := k.AddMachine("n1")
	n1.Binary = testbin.Release(t, "cbdaf750")
	k.Start(n1)
	file := k.File("web.yaml", strings.Replace(netpol("web", isolatesWeb), "NS", "default", 1))
	before := k.Ready(n1).Revision
	startVarve(k.Test, n1, "policy", "apply", "--watch", "1m", file).wantEnd(k.Test, exit.Failure, "too old to watch")
	startVarve(k.Test, n1, "apply", "--watch", "1m", file).wantEnd(k.Test, exit.Failure, "too old to watch")
	if list := k.VarveLine(n1, fmt.Sprint("log read --stream policy --from ", before)); strings.Contains(list, "web") {
		t.Errorf("the change was made:\n%s", list)
	}
}

func hasVoters(ctx context.Context, m *testcluster.Machine, want int) error {
	status, err := m.ClusterStatus(ctx)
	if err == nil && int(status.Voters) != want {
		return fmt.Errorf("%d voters", status.Voters)
	}
	return err
}
