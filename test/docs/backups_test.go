package docs

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

// The node of docs/operations/backups.md loses its state directory. Its policy was deleted after the backup, so the
// agent waits for a confirmation, and packets show when the backup is in force. Package drill restores clusters.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	const page = "operations/backups.md"
	s := newStage(t)
	state, backup := s.dir+"/state", s.dir+"/backup"
	wantAllowed := func(pod string) {
		s.Eventually(pod+" reaches db", func(context.Context) error { return s.pods[pod].ExchangeTCP(database, limit/6) })
	}
	doc := strings.NewReplacer("/var/lib/varve", state, "/backup/varve", backup).Replace(read(t, page))
	got := s.play(doc, map[string]func(*stage){
		"running": func(s *stage) {
			incident["pods"](s)
			s.add("stranger", "10.244.0.7", map[string]string{"app": "stranger"})
			s.write([]string{
				"# guard.yaml", "apiVersion: cilium.io/v2", "kind: CiliumNetworkPolicy", "metadata: {name: guard, namespace: shop}",
				"spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}]}",
			})
			s.succeeds("varve policy apply guard.yaml")
		},
		"lost": func(s *stage) {
			s.succeeds("varve policy delete -f guard.yaml")
			wantAllowed("stranger")
			s.Must(s.agent.Process.Signal(os.Interrupt), s.agent.Wait(), os.RemoveAll(state))
		},
		"start": func(s *stage) {
			s.launch()
			s.Eventually("the agent waits", func(context.Context) error {
				if out := s.run("varve status; echo $?"); !strings.Contains(out, "confirm-backup") {
					return errors.New(out)
				}
				return nil
			})
			wantAllowed("stranger")
		},
		"confirmed": func(s *stage) {
			s.Eventually("the node is healthy", func(context.Context) error {
				if out := s.run("varve status; echo $?"); !strings.HasSuffix(out, "\n0\n") {
					return errors.New(out)
				}
				return nil
			})
		},
	})
	wantAllowed("web")
	if err := s.pods["stranger"].ExchangeTCP(database, time.Second); err == nil {
		t.Error("stranger reaches db, which the restored policy denies")
	}
	hold(t, page, strings.NewReplacer(state, "/var/lib/varve", backup, "/backup/varve").Replace(got))
}
