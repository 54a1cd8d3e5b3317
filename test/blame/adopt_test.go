package blame

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

const adoptedServices = `{apiVersion: v1, kind: Service, metadata: {name: front, namespace: shop},
  spec: {type: NodePort, selector: {app: w0}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system},
  spec: {clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{name: udp, port: 53, protocol: UDP}, {name: tcp, port: 53}]}}`

var clusterDNS = netip.MustParseAddr("10.96.0.53")

// adoption is a generated application without policies. Each workload serves 8080, and its metrics at 9090.
type adoption struct {
	*sharedCluster
	t      *testing.T
	random *rand.Rand
	names  []string // of the workloads that talk to each other
	pods   map[string]*testcluster.Container
	nodes  map[string]*testcluster.Machine
	refs   map[string]string
	edges  map[[2]string]bool
	count  int
}

// run starts a new version of a workload on some node, and deletes the old one.
func (a *adoption) run(name string, flags ...string) {
	a.remove(name)
	a.count++
	_, app, _ := strings.Cut(name, "/")
	a.nodes[name], a.refs[name] = []*testcluster.Machine{a.n1, a.n2}[a.random.IntN(2)], fmt.Sprint(name, "-", a.count)
	a.pods[name] = a.Connect(a.nodes[name], a.refs[name], app, append(flags, "--labels", fmt.Sprint("version=v", a.count))...)
	a.serve(a.pods[name].NS, 8080)
	a.serve(a.pods[name].NS, 9090)
}

func (a *adoption) remove(name string) {
	if a.pods[name] != nil {
		a.Varve(a.nodes[name], "endpoint", "delete", a.refs[name])
		delete(a.pods, name)
	}
}

func (a *adoption) get(ctx context.Context, from, to string, port uint16) error {
	if err := httpGet(ctx, a.pods[from].NS, netip.AddrPortFrom(a.pods[to].IPv4, port)); err != nil {
		return fmt.Errorf("%s to %s at %d: %w", from, to, port, err)
	}
	return nil
}

// requests makes each legitimate one. The machine outside is both the customer and the API that the first workload uses.
func (a *adoption) requests(ctx context.Context, outside *testcluster.Machine, dnsOver string) error {
	var errs []error
	for edge := range a.edges {
		errs = append(errs, a.get(ctx, edge[0], edge[1], 8080))
	}
	for _, name := range a.names {
		_, err := testdns.Ask(a.pods[name].NS, dnsOver, clusterDNS, "api.example.com.")
		probe := httpGet(ctx, a.nodes[name].NS, netip.AddrPortFrom(a.pods[name].IPv4, 9090))
		errs = append(errs, err, probe, a.get(ctx, "monitoring/scraper", name, 9090))
	}
	for _, node := range []*testcluster.Machine{a.n1, a.n2} {
		errs = append(errs, httpGet(ctx, outside.NS, netip.AddrPortFrom(node.Addr, 30080)))
	}
	return errors.Join(append(errs, httpGet(ctx, a.pods[a.names[0]].NS, netip.AddrPortFrom(outside.Addr, 8080)))...)
}

func (a *adoption) runJob() {
	a.run("shop/backup", "--labels", fmt.Sprint("job-name=backup-", a.count))
	a.Eventually("the job", func(ctx context.Context) error { return a.get(ctx, "shop/backup", a.names[2], 8080) })
	a.remove("shop/backup")
}

// inDir runs a printed command in the test's folder.
func (a *adoption) inDir(ctx context.Context, command string) (string, error) {
	cmd := a.n1.NS.Command(ctx, binary, strings.Fields(command)[1:]...)
	var stderr strings.Builder
	cmd.Env, cmd.Dir, cmd.Stderr = []string{"VARVE_SOCKET=" + a.n1.Socket()}, a.Dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w:\n%s%s", command, err, out, &stderr)
	}
	return string(out), nil
}

func (a *adoption) must(command string) string {
	out, err := a.inDir(a.Context(), command)
	a.Must(err)
	return out
}

// await makes requests until each namespace has a stage. It returns the printed commands.
func (a *adoption) await(stage string, outside *testcluster.Machine) (commands []string) {
	a.Eventually("the stage "+stage, func(ctx context.Context) error {
		failed := a.requests(ctx, outside, "udp")
		out, err := a.inDir(ctx, "varve policy adopt --window 2s -o json")
		r := new(varvev1.AdoptionProgressResponse)
		errs := []error{failed, err, protojson.Unmarshal([]byte(out), r)}
		commands = nil
		for _, n := range r.Namespaces {
			commands = append(commands, n.Commands...)
			if n.Stage != stage {
				errs = append(errs, fmt.Errorf("%v", n))
			}
		}
		return errors.Join(errs...)
	})
	return commands
}

func newAdoption(t *testing.T) *adoption {
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\n"
	a := &adoption{
		sharedCluster: &sharedCluster{Kit: k, n1: k.AddMachine("n1"), n2: k.AddMachine("n2"), outside: k.AddMachine("outside")},
		t:             t,
		random:        rand.New(rand.NewPCG(testseed.Get(t), 1)),
		pods:          map[string]*testcluster.Container{},
		nodes:         map[string]*testcluster.Machine{},
		refs:          map[string]string{},
		edges:         map[[2]string]bool{},
	}
	k.Start(a.n1)
	k.Start(a.n2, k.Invitation(a.n1, "--worker")...)
	k.Apply(a.n1, services, adoptedServices)
	for i := range 6 {
		a.names = append(a.names, fmt.Sprint([]string{"shop", "pay"}[i%2], "/w", i))
	}
	for _, name := range append([]string{"kube-system/dns", "monitoring/scraper", "pay/scanner", "shop/debug"}, a.names...) {
		a.run(name)
	}
	for i, name := range a.names {
		a.edges[[2]string{name, a.names[(i+1+a.random.IntN(len(a.names)-1))%len(a.names)]}] = true
	}
	a.ServeDNS(a.pods["kube-system/dns"].NS, a.pods["kube-system/dns"].IPv4, testdns.HasAddress(a.outside.Addr))
	a.serve(a.outside.NS, 8080)
	return a
}

// A user who follows only the printed steps closes the pairs that never talked, and breaks nothing.
func TestFromNoPoliciesToDefaultDeny(t *testing.T) {
	t.Parallel()
	a := newAdoption(t)
	a.Eventually("the application", func(ctx context.Context) error { return a.requests(ctx, a.outside, "udp") })
	a.Prints(a.n1, "policy adopt", "open", "new connections still appear")
	a.Must(a.get(a.Context(), "shop/debug", a.names[1], 8080))
	a.remove("shop/debug")
	for port := range uint16(12) {
		if err := a.get(a.Context(), "pay/scanner", a.names[2], 8075+port); (err == nil) != (port == 5) {
			t.Fatalf("the scan of the port %d: %v", 8075+port, err)
		}
	}
	_, err := testdns.Ask(a.pods["pay/scanner"].NS, "udp", clusterDNS, "example.com.")
	a.Must(err)
	a.runJob()
	for _, command := range a.await("observed", a.outside) {
		t.Log(command, "\n", a.must(command))
	}

	// A connection that begins during the trial is not dropped, and holds the namespace back.
	late := [2]string{"monitoring/scraper", a.names[4]}
	a.edges[late] = true
	a.Must(a.requests(a.Context(), a.outside, "udp"))
	a.Prints(a.n1, "policy adopt --window 2s -n shop", "observed", "the trial would drop monitoring/app=scraper -> shop/app=w4 at 8080/tcp")
	t.Log(a.must("varve policy adopt"))
	a.must("varve policy suggest --dir policies")
	a.must("varve policy try policies")
	enforcing := a.await("tried", a.outside)
	a.editAfterTheTrial()
	for _, command := range enforcing {
		a.must(command)
	}
	a.await("enforced", a.outside)

	for _, name := range a.names {
		a.run(name)
	}
	next := a.AddMachine("next")
	a.serve(next.NS, 8080)
	a.Eventually("new pods, and a new customer", func(ctx context.Context) error { return a.requests(ctx, next, "tcp") })
	a.runJob()
	a.wantClosed()
	a.markUnused(late, next)
}

func (a *adoption) editAfterTheTrial() {
	file := filepath.Join(a.Dir, "policies/shop/w4.yaml")
	text, err := os.ReadFile(file)
	a.Must(errors.Join(err, os.WriteFile(file, []byte(strings.ReplaceAll(string(text), "8080", "8081")), 0o600)))
	if out := a.must("varve policy adopt --window 2s -n shop"); !strings.Contains(out, "differ from those of the trial") {
		a.t.Errorf("after an edit:\n%s", out)
	}
	a.Must(os.WriteFile(file, text, 0o600))
}

func (a *adoption) wantClosed() {
	var pairs, open atomic.Int32
	var all sync.WaitGroup
	for _, from := range slices.Sorted(maps.Keys(a.pods)) {
		for to := range a.pods {
			if from == to || a.edges[[2]string{from, to}] {
				continue
			}
			pairs.Add(1)
			all.Go(func() {
				if a.get(a.Context(), from, to, 8080) == nil {
					open.Add(1)
					a.t.Errorf("%s reaches %s", from, to)
				}
			})
		}
	}
	all.Wait()
	a.t.Logf("%d of %d pairs that never talked are open", open.Load(), pairs.Load())
}

// markUnused ends the use of one rule.
func (a *adoption) markUnused(edge [2]string, outside *testcluster.Machine) {
	delete(a.edges, edge)
	a.Eventually("the mark", func(ctx context.Context) error {
		failed := a.requests(ctx, outside, "udp")
		_, err := a.inDir(ctx, "varve policy suggest -n shop --dir policies --unused 3s")
		text, unread := os.ReadFile(filepath.Join(a.Dir, "policies/shop/w4.yaml"))
		if strings.Count(string(text), "# UNUSED") != 1 {
			unread = fmt.Errorf("want one mark:\n%s", text)
		}
		return errors.Join(failed, err, unread)
	})
	for _, name := range []string{"w0", "w4", "default-deny"} {
		text, err := os.ReadFile(filepath.Join(a.Dir, "policies/shop", name+".yaml"))
		a.Must(err)
		a.t.Logf("%s", text)
	}
}
