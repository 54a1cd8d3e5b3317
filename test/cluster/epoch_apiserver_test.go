//go:build apiserver

package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/x/netns"
)

const apiPort = 6443

var podFlags = []string{"--kubernetes", "--cni=false", "--bpf-lb-sock=false"}

// asPod is a script that runs varve. An agent gets the variables of a pod, and the folder "run" beside its
// configuration file as /var/run. The first machine has the API server.
const asPod = `#!/bin/sh
[ "$1" = agent ] || exec %[1]q "$@"
export KUBERNETES_SERVICE_HOST=192.0.2.1 KUBERNETES_SERVICE_PORT=%[2]d
exec unshare --mount sh -ec 'mount --bind "$0" /var/run; exec "$@"' "$(dirname "$3")/run" %[1]q "$@"
`

// kubeCluster is a cluster whose agents follow a real API server.
type kubeCluster struct {
	*testCluster
	plane testkube.ControlPlane
	api   *testcluster.Machine
	// programs are etcd and the API server.
	programs []*netns.Process
}

func newKubeCluster(t *testing.T) *kubeCluster {
	t.Helper()
	script := filepath.Join(t.TempDir(), "varve")
	syscall.ForkLock.RLock() // a child of another test would inherit the open file, and the script could not run
	err := os.WriteFile(script, fmt.Appendf(nil, asPod, binary, apiPort), 0o700)
	syscall.ForkLock.RUnlock()
	k := &kubeCluster{testCluster: newClusterOf(t, script)}
	k.Must(err)
	k.api, err = k.Add("api")
	k.Must(err)
	k.setUp()
	return k
}

// setUp starts a control plane with an empty database, in place of the one that runs.
func (k *kubeCluster) setUp() {
	k.Helper()
	for _, p := range k.programs {
		p.Kill()
	}
	k.plane = testkube.ControlPlane{Dir: k.TempDir(), Address: netip.AddrPortFrom(k.api.Addr, apiPort), EtcdPort: 2379, EtcdPeerPort: 2380}
	k.Must(k.plane.WriteFiles())
	k.daemon("etcd", k.plane.EtcdArgs()...)
	server := k.daemon("kube-apiserver", append(k.plane.APIServerArgs(), "--advertise-address="+k.api.Addr.String())...)
	k.Eventually("an API server that is ready", func(ctx context.Context) error {
		for _, path := range []string{"/readyz", "/api/v1/namespaces/kube-system"} {
			if _, err := k.request(ctx, http.MethodGet, path, ""); err != nil {
				return fmt.Errorf("%w\n%s", err, server.Log())
			}
		}
		return nil
	})
	k.call(http.MethodPost, "/api/v1/namespaces/kube-system/serviceaccounts", `{"metadata": {"name": "varve"}}`)
}

// daemon runs a program of Kubernetes until the test ends.
func (k *kubeCluster) daemon(name string, args ...string) *netns.Process {
	k.Helper()
	program, err := testkube.Program(name)
	k.Must(err)
	p, err := netns.Start(k.api.NS, program, args...)
	k.Must(err)
	k.Cleanup(p.Kill)
	k.programs = append(k.programs, p)
	return p
}

// request calls the API server as its administrator.
func (k *kubeCluster) request(ctx context.Context, method, path, body string) (string, error) {
	return k.api.NS.Output(ctx, "curl", "-sS", "--fail-with-body", "--noproxy", "*", "--cacert", k.plane.Certificate(), "-X", method,
		"-H", "Authorization: Bearer "+testkube.Token, "-H", "Content-Type: application/json", "-d", body, k.plane.URL()+path)
}

func (k *kubeCluster) call(method, path, body string) string {
	k.Helper()
	out, err := k.request(k.Context(), method, path, body)
	k.Must(err)
	return out
}

// addNode registers a Node, and starts its agent with the files of a pod. labels is a JSON object.
func (k *kubeCluster) addNode(name, labels string) *testcluster.Machine {
	k.Helper()
	m := k.machine(name)
	k.register(m, labels)
	k.Start(m, podFlags...)
	return m
}

// register makes the Node of a machine, and the files of its pod.
func (k *kubeCluster) register(m *testcluster.Machine, labels string) {
	k.Helper()
	name := m.Name
	k.call(http.MethodPost, "/api/v1/nodes", fmt.Sprintf(
		`{"metadata": {"name": %q, "labels": %s}, "status": {"addresses": [{"type": "InternalIP", "address": "%s"}]}}`, name, labels, m.Addr))
	var proof struct{ Status struct{ Token string } }
	k.Must(json.Unmarshal([]byte(k.call(http.MethodPost, "/api/v1/namespaces/kube-system/serviceaccounts/varve/token", fmt.Sprintf(
		`{"spec": {"audiences": [%q], "boundObjectRef": {"apiVersion": "v1", "kind": "Node", "name": %q}}}`,
		kubernetes.Audience, name))), &proof))
	authority, err := os.ReadFile(k.plane.Certificate())
	k.Must(err)
	const account = "/var/run/secrets/kubernetes.io/serviceaccount/"
	for path, text := range map[string]string{
		account + "token": testkube.Token, account + "ca.crt": string(authority), account + "namespace": "kube-system",
		kubernetes.NodeTokenPath: proof.Status.Token,
	} {
		path = filepath.Join(m.Dir, strings.TrimPrefix(path, "/var"))
		k.Must(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
}

// watchForLeaks is [testleak.KubernetesAgent] for the agent of a machine.
func (k *kubeCluster) watchForLeaks(m *testcluster.Machine) (restarted func()) {
	k.Helper()
	return testleak.KubernetesAgent(k, m.Agent.PID(), m.Socket(), apiPort)
}

// The only voter is gone for good. One worker begins a new epoch, and the other enters it. Then the cluster removes
// that worker, which joins again by itself. The processes go on, and their old parts must leave nothing behind.
func TestNewEpochAndRejoinWithoutLeaks(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Env = []string{testleak.NoGC}
	voter := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`)
	n2, n3 := k.addNode("n2", "{}"), k.addNode("n3", "{}")
	k.voters(1)
	k.equal()

	restarted2, restarted3 := k.watchForLeaks(n2), k.watchForLeaks(n3)
	voter.Agent.Kill()
	k.call(http.MethodDelete, "/api/v1/nodes/n1", "")
	var leader, worker *testcluster.Machine
	k.Eventually("a worker in the new epoch", func(context.Context) error {
		const entered = "has entered a new epoch"
		leader, worker = n2, n3
		if logged(n2, entered) == nil {
			leader, worker = n3, n2
		}
		return logged(worker, entered)
	})
	restarted2()
	restarted3()
	k.equal()

	restarted := k.watchForLeaks(worker)
	k.Varve(leader, "node", "remove", worker.Name)
	k.Eventually(worker.Name+" has joined again", func(context.Context) error {
		if joins := strings.Count(worker.Agent.Log(), "joined the cluster"); joins != 2 {
			return fmt.Errorf("it has joined %d times", joins)
		}
		return nil
	})
	restarted()
	k.equal()
}

// The only voter loses its disk. The worker, which restarts meanwhile, hands its log over and gets no vote.
func TestTheControlPlaneTakesAWorkersLog(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	voter := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`)
	worker := k.addNode("n2", "{}")
	k.Varve(voter, "log", "append", "note", "--stream", "saved", "--json", "{}")
	k.equal()
	voter.Agent.Kill()
	worker.Agent.Kill()
	k.Must(os.RemoveAll(voter.State()), worker.Restart(), voter.Restart())
	k.Ready(voter)
	k.PrintsMatch(worker, "epoch 1 since", "status", "-o", "json")
	k.equal()
	k.PrintsMatch(voter, "saved", "log", "read", "--kind", "note")
	k.PrintsMatch(worker, "never votes", "status", "-o", "json")
	k.Varve(voter, "log", "verify")
}

// In Kubernetes, no copy needs a token or an operator.
func TestCopiesInKubernetes(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	k.Settings += "node-silent-after: 1500ms\n"
	leader, worker := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`), k.addNode("n2", "{}")
	k.Varve(leader, "log", "append", "note", "--stream", "saved", "--json", "{}")
	k.equal()
	ofLeader, ofWorker := filepath.Join(k.TempDir(), "backup"), filepath.Join(k.TempDir(), "backup")
	k.Varve(leader, "log", "backup", "--with-keys", ofLeader)
	k.Varve(worker, "log", "backup", ofWorker)

	k.restore(worker, ofWorker, podFlags...)
	k.Ready(worker)
	k.epochIs(0)

	// The voter goes back to the same copy of its directory twice. The worker gives up the lost events each time.
	leader.Agent.Stop()
	directory := filepath.Join(k.TempDir(), "directory")
	k.Must(exec.CommandContext(t.Context(), "cp", "-a", leader.State(), directory).Run(), leader.Restart())
	k.Ready(leader)
	for _, epoch := range []string{"1", "2"} {
		k.Varve(leader, "log", "append", "note", "--stream", "lost", "--json", "{}")
		k.equal()
		k.restore(leader, directory, podFlags...)
		k.Ready(leader)
		k.PrintsMatch(worker, "epoch "+epoch+" since", "status", "-o", "json")
		k.equal()
	}

	worker.Agent.Kill()
	k.nodes = k.nodes[:1]
	k.restore(leader, ofLeader, podFlags...)
	k.Eventually("a copy that waits for the other log", func(context.Context) error {
		return logged(leader, "node "+worker.Name+" has to start the cluster")
	})
	k.call(http.MethodDelete, "/api/v1/nodes/"+worker.Name, "")
	k.Ready(leader)
	k.epochIs(1)
	k.PrintsMatch(leader, "epoch 3 since", "status", "-o", "json")
	k.PrintsMatch(leader, "saved", "log", "read", "--kind", "note")
}

// Kubernetes is set up anew, and the machines keep their disks. The worker has run only a release, which did not store
// the cluster of its log.
func TestMachinesOfAFormerKubernetes(t *testing.T) {
	t.Parallel()
	const controlPlane = `{"node-role.kubernetes.io/control-plane": ""}`
	k := newKubeCluster(t)
	voter, worker := k.addNode("n1", controlPlane), k.addNode("n2", "{}")
	k.Varve(voter, "log", "append", "note", "--stream", "former", "--json", "{}")
	k.equal()
	asRelease := func() {
		worker.Agent.Kill()
		k.Must(os.Remove(filepath.Join(worker.State(), "owner.json")))
	}
	setAside := func(m *testcluster.Machine) []string {
		folders, err := filepath.Glob(filepath.Join(m.State(), "before-joining-*", "log"))
		k.Must(err)
		return folders
	}
	asRelease()
	k.Must(worker.Restart())
	k.Eventually("a worker that knows its cluster", func(context.Context) error {
		if text, err := os.ReadFile(filepath.Join(worker.State(), "owner.json")); !strings.Contains(string(text), "uid") {
			return fmt.Errorf("%q, %w", text, err)
		}
		return nil
	})
	if folders := setAside(worker); len(folders) > 0 {
		t.Fatalf("an upgrade has set the log aside: %v", folders)
	}

	asRelease()
	voter.Agent.Kill()
	k.setUp()
	k.register(voter, controlPlane)
	k.register(worker, "{}")
	k.Must(worker.Restart(), voter.Restart())
	for _, m := range k.nodes {
		k.Eventually(m.Name+" has left its old log", func(context.Context) error { return logged(m, "old log was moved") })
		k.Ready(m)
		if folders := setAside(m); len(folders) != 1 || strings.Contains(k.Varve(m, "log", "read", "--kind", "note"), "former") {
			t.Errorf("%s goes on with the former log; it has set aside %v", m.Name, folders)
		}
	}
	k.equal()

	// The agents confirm a policy to the node that follows Kubernetes.
	const policies = "/apis/cilium.io/v2/ciliumclusterwidenetworkpolicies"
	k.Eventually("a policy", func(ctx context.Context) error {
		_, err := k.request(ctx, http.MethodPost, policies, `{"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy",
			"metadata": {"name": "shut"}, "spec": {"endpointSelector": {}, "ingressDeny": [{"fromEntities": ["all"]}]}}`)
		return err
	})
	k.Eventually("a policy that all nodes enforce", func(ctx context.Context) error {
		if text, err := k.request(ctx, http.MethodGet, policies+"/shut", ""); !strings.Contains(text, "all nodes enforce generation 1\"") {
			return fmt.Errorf("%s, %w", text, err)
		}
		return nil
	})
}
