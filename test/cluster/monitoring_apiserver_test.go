//go:build apiserver

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/x/netns"
)

const monitoringNamespace = "--namespace=varve-monitoring"

// asPrometheus runs Prometheus with the volumes of its container, and as its user.
const asPrometheus = `program=$(command -v prometheus) || { echo "prometheus is not in PATH; make test-long installs it"; exit 1; }
touch "$0/etc/program"
for folder in var/lib var/run etc; do mount --bind "$0/$folder" "/$folder"; done
mount --bind "$program" /etc/program
exec "$@"`

// monitored is a cluster with deploy/kubernetes/monitoring.yaml. The test does the work of kubelet and controllers.
type monitored struct {
	*kubeCluster
	prometheus *netns.Process
}

func (k *monitored) run(name string, args ...string) string {
	k.Helper()
	program, err := testkube.Program(name)
	k.Must(err)
	if name == "kubectl" {
		args = append(args, "--kubeconfig=/dev/null", "--server="+k.plane.URL(), "--token="+testkube.Token,
			"--certificate-authority="+k.plane.Certificate(), "--cache-dir="+k.plane.Dir, "--warnings-as-errors")
	}
	out := k.Exec(k.api.NS, "env", append([]string{"-i", program}, args...)...)
	return out
}

func (k *monitored) create(path string, object any) {
	k.Helper()
	text, err := json.Marshal(object)
	k.Must(err)
	k.call(http.MethodPost, "/api/v1/namespaces/"+path, string(text))
}

func (k *monitored) files(configMap string) map[string]string {
	k.Helper()
	var m corev1.ConfigMap
	k.Must(json.Unmarshal([]byte(k.call(http.MethodGet, "/api/v1/namespaces/varve-monitoring/configmaps/"+configMap, "")), &m))
	return m.Data
}

// startPrometheus creates the Deployment's pod, which Pod Security must admit, and runs its first container.
func (k *monitored) startPrometheus() {
	k.Helper()
	var d appsv1.Deployment
	k.Must(json.Unmarshal([]byte(k.run("kubectl", "get", "deployment/monitoring", monitoringNamespace, "-o=json")), &d))
	pod := corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: d.Spec.Template.Spec}
	pod.Name = "monitoring"
	k.create("varve-monitoring/pods", pod)

	authority, err := os.ReadFile(k.plane.Certificate())
	k.Must(err)
	volumes := map[string]map[string]string{
		"prometheus": k.files("prometheus"),
		"token": {
			"ca.crt": string(authority), "token": strings.TrimSpace(k.run("kubectl", "create", "token", "prometheus", monitoringNamespace)),
		},
	}
	root, c := k.TempDir(), &pod.Spec.Containers[0]
	user := int(*c.SecurityContext.RunAsUser)
	for _, mount := range c.VolumeMounts {
		dir := filepath.Join(root, mount.MountPath)
		k.Must(os.MkdirAll(dir, 0o755))
		k.Must(os.Chown(dir, user, user))
		for name, text := range volumes[mount.Name] {
			k.Must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
	}
	k.prometheus, err = netns.Start(k.api.NS, "unshare", append([]string{
		"--mount", "sh", "-ec", asPrometheus, root, "setpriv", fmt.Sprint("--reuid=", user), fmt.Sprint("--regid=", user), "--clear-groups",
		"env", "-i", "KUBERNETES_SERVICE_HOST=" + k.api.Addr.String(), fmt.Sprint("KUBERNETES_SERVICE_PORT=", apiPort), "/etc/program",
	}, c.Args...)...)
	k.Must(err)
	k.Cleanup(k.prometheus.Kill)
}

// install starts the agent with the chart's addresses for metrics, and creates the chart's pods.
func (k *monitored) install(m *testcluster.Machine, values ...string) {
	k.Helper()
	text := k.run("helm",
		append([]string{"template", "varve", "../../deploy/helm/varve", "--namespace=kube-system", "--kube-version=1.34.0"}, values...)...)
	k.Start(m, slices.Concat(podFlags, regexp.MustCompile(`--(dns-)?prometheus-serve-addr=[0-9.:]+`).FindAllString(text, -1))...)
	for document := range strings.SplitSeq(text, "\n---\n") {
		var d appsv1.DaemonSet
		k.Must(yaml.Unmarshal([]byte(document), &d))
		if d.Kind != "DaemonSet" || d.Name == "varve-cleanup" {
			continue
		}
		p := corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: d.Spec.Template.Spec}
		p.Name, p.Spec.NodeName = d.Name, m.Name
		for i := range p.Spec.InitContainers { // this API server allows no privileged containers
			p.Spec.InitContainers[i].SecurityContext, p.Spec.InitContainers[i].VolumeMounts = nil, nil
		}
		k.create("kube-system/pods", p)
		k.run("kubectl", "patch", "pod", p.Name, "--namespace=kube-system",
			"--subresource=status", fmt.Sprintf(`--patch={"status": {"podIP": "%s"}}`, m.Addr))
	}
}

func (k *monitored) ask(ctx context.Context, path string, args ...string) (string, error) {
	return k.api.NS.Output(ctx, "curl",
		append([]string{"-sS", "--fail-with-body", "--noproxy", "*", "http://127.0.0.1:9090/api/v1/" + path}, args...)...)
}

// query returns an error if Prometheus refuses a query, or if it must have a result and has none.
func (k *monitored) query(ctx context.Context, query string, needsResult bool) error {
	out, err := k.ask(ctx, "query", "--data-urlencode", "query="+query)
	if err == nil && needsResult && !strings.Contains(out, `"value"`) {
		err = errors.New("no result")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", query, err)
	}
	return nil
}

func (k *monitored) awaitResult(query string) {
	k.Helper()
	k.Eventually("a result", func(ctx context.Context) error {
		if err := k.query(ctx, query, true); err != nil {
			targets, _ := k.ask(ctx, "targets?state=active") // only for the message
			return fmt.Errorf("%w\n%s\n%s", err, targets, k.prometheus.Log())
		}
		return nil
	})
}

func TestMonitoringManifest(t *testing.T) {
	t.Parallel()
	k := &monitored{kubeCluster: newKubeCluster(t)}
	for range 2 {
		k.run("kubectl", "apply", "--validate=strict", "--filename=../../deploy/kubernetes/monitoring.yaml")
	}
	n1 := k.machine("n1")
	k.register(n1, `{"node-role.kubernetes.io/control-plane": ""}`)
	k.install(n1)
	k.startPrometheus()
	k.awaitResult(`count(up == 0) == 2 and count(ALERTS{alertname="VarveNoMetrics"}) and count(ALERTS{alertname="VarveAgentDown"}) == 1`)

	n1.Agent.Stop()
	netns.KillUsersOf(n1.Dir) // the proxy outlives its agent
	k.call(http.MethodDelete, "/api/v1/namespaces/kube-system/pods?gracePeriodSeconds=0", "")
	k.install(n1, "--set=prometheus.enabled=true,prometheus.port=9100,prometheus.metricsService=true")
	first := k.runPod(n1, "first")
	k.speaks("traffic", k.runPod(n1, "second").NS, first.addrs...)
	k.awaitResult(`count(up == 1) == 2 and count(up) == 2 and count(up{instance=~"n1|n1/dns-proxy"}) == 2 unless on () ALERTS`)
	k.awaitResult(`count(varve_build_info) == 1 and sum(varve_endpoint_state) == 2 and count(rate(varve_forward_count_total[5m]))`)

	// The other panels show what has not happened here, or need more settings.
	withData := []string{
		"Agents with metrics", "Nodes", "Nodes that answer", "Containers", "Policies", "Identities", "Forwarded packets", "Events", "Checks",
		"Containers by state", "Forwarded bytes", "How full BPF maps are", "Memory", "Processor", "Known", "Last change in force",
	}
	missing := slices.Clone(withData)
	for name, text := range k.files("grafana") {
		var d struct {
			Panels []struct {
				Title   string
				Targets []struct{ Expr string }
			}
		}
		k.Must(json.Unmarshal([]byte(text), &d))
		for _, p := range d.Panels {
			for _, q := range p.Targets {
				missing = slices.DeleteFunc(missing, func(title string) bool { return title == p.Title })
				k.Eventually(name+", "+p.Title, func(ctx context.Context) error {
					return k.query(ctx, strings.ReplaceAll(q.Expr, "$instance", ".*"), slices.Contains(withData, p.Title))
				})
			}
		}
	}
	if len(missing) > 0 {
		t.Errorf("no dashboard has the panels %q", missing)
	}
	alerts := strings.Count(fmt.Sprint(k.files("prometheus")), "- alert:")
	k.Eventually("all rules evaluated", func(ctx context.Context) error {
		out, err := k.ask(ctx, "rules")
		if n := strings.Count(out, `"health":"ok"`); err == nil && (n != alerts || n < 2) {
			err = fmt.Errorf("%d of %d: %s", n, alerts, out)
		}
		return err
	})
	if log := k.prometheus.Log(); strings.Contains(log, "forbidden") {
		t.Errorf("Prometheus lacks a right:\n%s", log)
	}
}
