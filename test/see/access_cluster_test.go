//go:build apiserver

package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/login"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

// The pods of varve in kube-system.
const (
	agentPod = "varve-n1"
	loginPod = "varve-ui-0"
)

// agentAsPod is a script that runs varve. An agent gets the variables of a pod, and the folder "run" beside its
// configuration file as /var/run.
const agentAsPod = `#!/bin/sh
[ "$1 $2" = "agent --config" ] || exec %[1]q "$@"
export KUBERNETES_SERVICE_HOST=%[2]s KUBERNETES_SERVICE_PORT=%[3]d
exec unshare --mount sh -ec 'mount --bind "$0" /var/run; exec "$@"' "$(dirname "$3")/run" %[1]q "$@"
`

// kubeCluster has a real API server with the chart's RBAC for logins, and one node with a real agent. The test does the
// work of the controllers and of the container runtime. Users reach only the API server.
type kubeCluster struct {
	*liveCluster
	plane  testkube.ControlPlane
	server string // the API server's URL for users
	plugin string // the path of kubectl-varve
	admin  string // the kubeconfig of an admin
}

// openKubeCluster starts a cluster with the namespaces shop and pay, which call themselves and each other. The service
// accounts of shop may log in, but see no namespace yet.
func openKubeCluster(t *testing.T) *kubeCluster {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	k := &kubeCluster{liveCluster: newLiveCluster(t, binary), plugin: filepath.Join(t.TempDir(), "kubectl-varve")}
	k.Must(os.Symlink(binary, k.plugin))
	k.startControlPlane(k.AddMachine("api"))
	helm := exec.CommandContext(t.Context(), k.program("helm"), "template", "varve", "../../deploy/helm/varve", "-n", "kube-system",
		"--set", "access.enabled=true", "--set", "access.groups={system:serviceaccounts:shop}", "-s", "templates/access.yaml")
	chart, err := helm.CombinedOutput()
	if err != nil {
		t.Fatalf("helm template: %v: %s", err, chart)
	}
	k.create(string(chart))
	k.startNode(k.machine("n1"))

	k.kubectl("create", "namespace", "shop")
	k.kubectl("create", "namespace", "pay")
	apps := map[string]string{"shop/web": "web", "shop/db": "db", "pay/api-0": marker + "-api", "pay/job": marker + "-job"}
	for pod, app := range apps {
		k.runPod(pod, app)
		k.EchoTCP(k.homes[pod], 8080, k.addrs[pod])
	}
	k.startCalls([2]string{"shop/web", "shop/db"}, [2]string{"shop/web", "pay/api-0"}, [2]string{"pay/job", "pay/api-0"})
	return k
}

func (k *kubeCluster) startControlPlane(m *testcluster.Machine) {
	k.Helper()
	k.plane = testkube.ControlPlane{Dir: k.TempDir(), Address: netip.AddrPortFrom(m.Addr, 6443), EtcdPort: 2379, EtcdPeerPort: 2380}
	k.Must(k.plane.WriteFiles())
	k.daemon(m.NS, k.program("etcd"), k.plane.EtcdArgs()...)
	server := k.daemon(m.NS, k.program("kube-apiserver"), append(k.plane.APIServerArgs(), "--advertise-address="+m.Addr.String())...)
	k.server = "https://" + k.relayTo(m.NS, k.plane.Address)
	k.admin = k.kubeconfig(testkube.Token, "default")
	k.Eventually("an API server that is ready", func(ctx context.Context) error {
		for _, path := range []string{"/readyz", "/api/v1/namespaces/kube-system"} {
			if out, err := k.command(ctx, k.admin, "get", "--raw", path).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s\n%s", err, out, server.Log())
			}
		}
		return nil
	})
}

// startNode registers a Node, and starts its agent, the login's relay and the kubelet.
func (k *kubeCluster) startNode(m *testcluster.Machine) {
	k.Helper()
	k.create(fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {node-role.kubernetes.io/control-plane: ""}},
  status: {addresses: [{type: InternalIP, address: %s}]}}`, m.Name, m.Addr))
	k.create(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: kube-system, labels: {k8s-app: varve}},
  spec: {nodeName: %s, hostNetwork: true, containers: [{name: agent, image: varve}]}}`, agentPod, m.Name))
	k.markRunning("kube-system", agentPod, m.Addr)
	k.writePodFiles(m)
	loginSocket := filepath.Join(m.Dir, "login.sock")
	k.Start(m, "--kubernetes", "--cni=false", "--bpf-lb-sock=false", "--login-address", loginSocket)

	k.runPod("kube-system/"+loginPod, "varve-ui")
	home := k.homes["kube-system/"+loginPod]
	k.create(fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
  metadata: {name: varve-ui, namespace: kube-system, labels: {kubernetes.io/service-name: varve-ui}},
  ports: [{name: http, port: %d}], endpoints: [{addresses: [%s]}]}`, login.Port, k.addrs["kube-system/"+loginPod]))
	listen := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), login.Port)
	k.daemon(home, k.Binary, "kubernetes", "relay", "--listen", listen.String(), "--socket", loginSocket)
	k.Eventually("the login's relay", func(ctx context.Context) error {
		conn, err := home.DialTCP(ctx, listen)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	kubelet{node: m, binary: k.Binary, loginPod: home}.start(k.Test)
}

// writePodFiles lets the agent of a machine start as in a pod. It has an admin's token.
func (k *kubeCluster) writePodFiles(m *testcluster.Machine) {
	k.Helper()
	k.kubectl("-n", "kube-system", "create", "serviceaccount", "varve")
	nodeToken := k.kubectl("-n", "kube-system", "create", "token", "varve", "--audience", kubernetes.Audience,
		"--bound-object-kind", "Node", "--bound-object-name", m.Name)
	ca, err := os.ReadFile(k.plane.Certificate())
	k.Must(err)
	const account = "/var/run/secrets/kubernetes.io/serviceaccount/"
	for path, text := range map[string]string{
		account + "token": testkube.Token, account + "ca.crt": string(ca), account + "namespace": "kube-system",
		kubernetes.NodeTokenPath: nodeToken,
	} {
		path = filepath.Join(m.Dir, strings.TrimPrefix(path, "/var"))
		k.Must(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
	m.Binary = filepath.Join(k.TempDir(), "varve")
	syscall.ForkLock.RLock() // a child of another test would inherit the open file, and the script could not run
	err = os.WriteFile(m.Binary, fmt.Appendf(nil, agentAsPod, k.Binary, k.plane.Address.Addr(), k.plane.Address.Port()), 0o700)
	syscall.ForkLock.RUnlock()
	k.Must(err)
}

// runPod creates the pod NAMESPACE/NAME, and connects a network namespace for it, as the CNI plugin does.
func (k *kubeCluster) runPod(pod, app string) {
	k.Helper()
	n1 := k.nodes["n1"]
	namespace, name, _ := strings.Cut(pod, "/")
	k.create(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: %s, labels: {app: %s}},
  spec: {nodeName: %s, containers: [{name: main, image: main}]}}`, name, namespace, app, n1.Name))
	home := k.NewHost(name)
	sandbox := k.daemon(home, "sleep", "infinity")
	_, err := n1.Client.Endpoints.Add(k.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: namespace, Name: name, Netns: fmt.Sprintf("/proc/%d/ns/net", sandbox.PID()),
		Attachment: &varvev1.Attachment{Network: "varve", ContainerId: name, Interface: "eth0"},
	}))
	k.Must(err)
	var got struct{ Endpoint struct{ IPv4 netip.Addr } }
	k.VarveJSON(n1, &got, "endpoint", "get", pod)
	k.homes[pod], k.addrs[pod] = home, got.Endpoint.IPv4
	k.markRunning(namespace, name, got.Endpoint.IPv4)
}

func (k *kubeCluster) markRunning(namespace, pod string, addr netip.Addr) {
	k.Helper()
	k.kubectl("-n", namespace, "patch", "pod", pod, "--subresource=status", "--type=merge", "-p",
		fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "podIPs": [{"ip": %[1]q}]}}`, addr))
}

func (k *kubeCluster) program(name string) string {
	k.Helper()
	path, err := testkube.Program(name)
	k.Must(err)
	return path
}

// daemon runs a program until the test ends.
func (k *kubeCluster) daemon(ns *testns.NS, program string, args ...string) *netns.Process {
	k.Helper()
	p, err := netns.Start(ns, program, args...)
	k.Must(err)
	k.Cleanup(p.Kill)
	return p
}
