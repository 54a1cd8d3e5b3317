package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"
)

func TestUninstallOnlyWhatIsUninstalled(t *testing.T) {
	t.Parallel()
	const opened, closed = `varve-cleanup .*cleanup": null.*\n`, `varve-cleanup .*cleanup": "never".*\n`
	for name, c := range map[string]struct{ exists, phase, writes, err string }{
		"the DaemonSet is replaced": {exists: "serviceaccounts", err: "varve is installed"},
		"in another namespace":      {exists: "clusterrolebindings", err: "varve is installed"},
		"only the DaemonSet":        {exists: "daemonsets", err: "varve is installed"},
		"uninstalled":               {phase: "Running", writes: opened + closed + `n1 .*\n(varve-.* .*\s*){3}`},
		"a node fails":              {phase: "Pending", writes: opened + opened + closed, err: "n1 (an agent runs)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var mu sync.Mutex
			writes := ""
			client := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				switch last := path.Base(r.URL.Path); {
				case r.Method != http.MethodGet:
					body, _ := io.ReadAll(r.Body)
					writes += fmt.Sprintf("%s %s\n", last, body)
					if strings.Count(writes, `cleanup": null`) == 2 {
						cancel()
					}
					fmt.Fprint(w, `{"apiVersion": "apps/v1", "kind": "DaemonSet"}`)
				case strings.HasSuffix(r.URL.Path, "/"+c.exists+"/varve"):
					fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Object"}`)
				case last == "nodes":
					fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "NodeList", "items": [{"metadata": {"name": "n1", "annotations": {%q: "{}"}},
						"status": {"conditions": [{"type": "Ready", "status": "True"}]}}]}`, markAnnotation)
				case last == "pods":
					fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "PodList", "items": [{"spec": {"nodeName": "n1"},
						"status": {"phase": %q, "initContainerStatuses": [{"lastState": {"terminated": {"message": "an agent runs"}}}]}}]}`, c.phase)
				default:
					w.WriteHeader(http.StatusNotFound)
				}
			})
			_, err := client.FinishUninstall(ctx, true)
			if (err != nil) != (c.err != "") || !strings.Contains(fmt.Sprint(err), c.err) || errors.Is(err, ErrInstalled) != (c.exists != "") {
				t.Errorf("%v; want %q", err, c.err)
			}
			mu.Lock()
			defer mu.Unlock()
			if !regexp.MustCompile("^" + c.writes + "$").MatchString(writes) {
				t.Errorf("it has written:\n%s", writes)
			}
		})
	}
}
