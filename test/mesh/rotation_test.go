package mesh

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/timing"
)

var quickNode = []string{"--node-report-interval", "300ms", "--bpf-lb-sock=false"}

func (w *meshClusters) joinWith(name string, token []string) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine(name)
	w.Start(m, slices.Concat(token, quickNode)...)
	return m
}

// repeat calls fn again and again, until the returned function is called. Every error fails the test.
func (w *meshClusters) repeat(what string, fn func(ctx context.Context, i int) error) (stop func()) {
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() {
		//testwait:other this is the load on the cluster, not a wait
		for i := 0; timing.Sleep(ctx, 20*time.Millisecond); i++ {
			if err := fn(ctx, i); err != nil && ctx.Err() == nil {
				w.Errorf("%s, number %d: %v", what, i, err)
				return
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	w.Cleanup(stop)
	return stop
}

// A cluster rotates its CA while it is in use. Its leader dies at the beginning, and returns before the end.
func TestTheCAIsRotatedWithoutAnOutage(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	n1, east := w.found("n1", 8, quickNode...), w.found("east", 9)
	token := w.Invitation(n1, "--worker")
	n2, n3 := w.joinWith("n2", w.Invitation(n1)), w.joinWith("n3", w.Invitation(n1))
	worker := w.joinWith("worker", token)
	for _, used := range regexp.MustCompile(`(?m)^(\S+) .*used by`).FindAllStringSubmatch(w.Varve(n1, "token", "list"), -1) {
		w.Varve(n1, "token", "revoke", used[1])
	}
	w.Prints(n2, "cluster status", "3 voters, of which 1 may still fail")
	w.connect(east, n1)
	web, client := w.run(worker, "web", "web"), w.run(east, "client", "client")
	w.Eventually("an endpoint of the other cluster", func(context.Context) error { return reaches(client, web.Addrs()...) })
	anna, bert := filepath.Join(t.TempDir(), "anna.pem"), filepath.Join(t.TempDir(), "bert.pem")
	w.Varve(n1, "certificate", "create", "anna", "-o", anna)
	old, err := trust.Load(filepath.Join(n1.State(), "authority.pem"))
	w.Must(err)
	callWith := func(file string) {
		t.Helper()
		w.Eventually("a call with "+file, func(ctx context.Context) error {
			cmd := east.NS.Command(ctx, binary, "--server", token[1], "namespace", "list")
			cmd.Env = append(cmd.Environ(), "VARVE_CREDENTIAL="+file)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}

	subscription, err := worker.Client.Log.Subscribe(t.Context(), connect.NewRequest(&varvev1.SubscribeRequest{}))
	w.Must(err)
	t.Cleanup(func() { _ = subscription.Close() })
	stopAppends := w.repeat("an append", func(ctx context.Context, i int) error {
		_, err := n2.Client.Namespaces.Apply(ctx,
			connect.NewRequest(&varvev1.ApplyNamespaceRequest{Name: "shop", Labels: map[string]string{"n": fmt.Sprint(i)}}))
		return err
	})
	stopTraffic := w.repeat("a connection", func(context.Context, int) error { return reaches(client, web.IPv4) })

	w.Prints(n2, "cluster retire-ca", "no rotation is under way")
	n1.Agent.Kill()
	w.Varve(n3, "cluster", "rotate-ca")
	w.Prints(n3, "cluster rotate-ca", "a rotation is under way since")
	w.Prints(worker, "status -o wide", "a rotation is under way")
	w.Prints(n2, "cluster retire-ca", "these need the old CA: node n1, ")
	w.Restart(n1)
	callWith(anna)

	// An old token admits a machine, and a new certificate works.
	late := w.joinWith("late", append(token, "--voter=false"))
	w.Varve(n3, "certificate", "create", "bert", "-o", bert)
	callWith(bert)
	w.Prints(n2, "cluster retire-ca", "certificate anna (")
	w.Varve(n2, "certificate", "revoke", "anna")
	id := token[3][:8]
	w.Prints(n2, "cluster status", "these need the old one: token "+id+"\n")
	w.Prints(n2, "cluster retire-ca", "these need the old CA: token "+id+".")
	if out := w.Varve(n3, "cluster", "retire-ca", "--force"); !strings.Contains(out, "cut off: token "+id+"\n") {
		t.Errorf("retire-ca printed %q", out)
	}

	// Nobody trusts the old CA, and no voter keeps its key.
	callWith(bert)
	for _, m := range []*testcluster.Machine{n1, n2, n3, worker, late} {
		w.Eventually(m.Name+" to drop the old CA", func(context.Context) error {
			c, err := trust.Open(m.Credentials())
			if err == nil && trust.Includes(c.Authorities(), old.Certificate()) {
				return errors.New("it trusts the old CA")
			}
			a, keyErr := trust.Load(filepath.Join(m.State(), "authority.pem"))
			hasOldKey := keyErr == nil && trust.Includes(a.Certificates(), old.Certificate())
			unreadable := keyErr != nil && !errors.Is(keyErr, os.ErrNotExist)
			if hasOldKey || unreadable {
				return errors.Join(errors.New("it has the old key"), keyErr)
			}
			return err
		})
	}
	w.Eventually("east to drop the old CA", func(ctx context.Context) error {
		out, err := east.Varve(ctx, "log", "read", "-o", "json")
		if n := len(regexp.MustCompile(`(?i)"replaces_?authority": ?"\w`).FindAllString(out, -1)); err == nil && n != 2 {
			err = fmt.Errorf("it has followed %d steps", n)
		}
		return err
	})
	w.state(east, "n1", "well")
	w.state(n2, "east", "well")
	second := w.run(late, "second", "web")
	w.Eventually("a new endpoint of the other cluster", func(context.Context) error { return reaches(client, second.Addrs()...) })
	w.Prints(n2, "cluster status", "3 voters, of which 1 may still fail")
	stopAppends()
	stopTraffic()

	status, err := n2.Status(t.Context())
	w.Must(err)
	for last := uint64(0); last < status.Revision; last = subscription.Msg().Revision {
		if !subscription.Receive() {
			t.Fatalf("the subscription ended after revision %d: %v", last, subscription.Err())
		}
	}
}
