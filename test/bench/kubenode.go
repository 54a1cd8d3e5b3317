package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// kubeNode is a node of Kubernetes without a kubelet. Its client is in the namespace a, and its backends in b and m.
type kubeNode struct {
	*path
	api      *kubeAPI
	dir      string
	nodeName string
	// work has the subject's processes, and clients those that use services.
	work, clients *testns.Cgroup
	// subject is varve's agent or kube-proxy, and logs its log file.
	subject *server
	logs    string
	// backends are the addresses in b and m.
	backends [2]string
	// endStart ends the samples of the subject's start. highestMiB is the highest memory of its processes so far.
	endStart   func() (samples, error)
	highestMiB float64
}

// backendNamespace returns the namespace of one of the two backends.
func (n *kubeNode) backendNamespace(i int) string { return [...]string{n.b(), n.other()}[i] }

// open makes the node, and starts its subject with start. The caller must call close, also after an error.
func (n *kubeNode) open(ctx context.Context, host int, start func(context.Context, *kubeNode) error) (err error) {
	n.work, err = testns.NewCgroup()
	if err != nil {
		return err
	}
	// varve's programs must not affect other processes, so they are attached to this cgroup.
	n.clients, err = testns.NewCgroup()
	if err != nil {
		return err
	}
	n.cgroup, n.nodeName = n.clients.Path(), fmt.Sprintf("node-%d", host)
	if err := errors.Join(os.MkdirAll(n.dir, 0o700), n.namespaces(ctx)); err != nil {
		return err
	}
	if err := n.api.addNode(ctx, n.path, n.nodeName, host); err != nil {
		return err
	}
	n.endStart = sample(ctx, n.work.Path())
	return n.work.Do(func() error { return start(ctx, n) })
}

func (n *kubeNode) close() (err error) {
	if n.endStart != nil {
		_, err = n.endStart()
	}
	if n.subject != nil {
		n.subject.kill()
	}
	if n.work != nil { // varve's proxy or a child of kube-proxy may still run
		err = errors.Join(err, closeCgroup(n.work))
	}
	if n.clients != nil {
		err = errors.Join(err, n.clients.Close())
	}
	n.remove()
	return err
}

// errKernelLacks is returned when a mode of kube-proxy cannot work on this machine.
var errKernelLacks = errors.New("this machine refuses its kind of rules")

// kernelChecks are scripts that try the kinds of rules that each mode of kube-proxy writes.
var kernelChecks = map[string]string{
	"nftables": `ip netns exec $A nft -c 'table ip t { chain c { type nat hook prerouting priority 0; ` +
		`fib daddr type local numgen random mod 2 0 dnat to 10.0.0.1; }; }'`,
	"iptables": `for op in -A -D; do ip netns exec $M iptables -t nat $op PREROUTING -m comment ` +
		`--comment c -m addrtype --dst-type LOCAL -m conntrack --ctstate NEW -j DNAT --to 10.0.0.1; done`,
}

// startKubeProxy returns a function that connects the containers by routes, and starts kube-proxy. Its flags only keep it
// from changing settings of the machine.
func startKubeProxy(mode string) func(context.Context, *kubeNode) error {
	return func(ctx context.Context, n *kubeNode) (err error) {
		if err := n.shell(ctx, kernelChecks[mode]); err != nil {
			return fmt.Errorf("%w: %w", errKernelLacks, err)
		}
		n.backends, n.logs = [2]string{addrB, "10.1.0.3"}, filepath.Join(n.dir, "kube-proxy.log")
		config := filepath.Join(n.dir, "kubeconfig")
		if err := errors.Join(n.shell(ctx, routed+"pod $M vm "+n.backends[1]+forward), os.WriteFile(config, fmt.Appendf(nil, `
clusters: [{name: bench, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: bench, user: {token: %q}}]
contexts: [{name: bench, context: {cluster: bench, user: bench}}]
current-context: bench
`, n.api.URL(), n.api.Certificate(), testkube.Token), 0o600)); err != nil {
			return err
		}
		s, err := startKubeProgram(ctx, n.dir, n.node(), "kube-proxy",
			"--kubeconfig="+config, "--hostname-override="+n.nodeName, "--proxy-mode="+mode,
			"--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0", "--oom-score-adj=0")
		if err == nil {
			n.subject = s
		}
		return err
	}
}

// asPod gives a program what a pod has: a /run of its own ($0) with the service account. The named network namespaces
// stay visible.
const asPod = `mkdir "$0"/netns; mount --rbind /run/netns "$0"/netns; mount --rbind "$0" /run; exec "$@"`

// startKubeVarve starts an agent that follows the API server, connects the containers, and waits until all services are in
// force.
func (p *plan) startKubeVarve(ctx context.Context, n *kubeNode) error {
	run := filepath.Join(n.dir, "run")
	account := filepath.Join(run, "secrets/kubernetes.io/serviceaccount")
	if err := errors.Join(os.MkdirAll(account, 0o700),
		os.WriteFile(filepath.Join(account, "token"), []byte(testkube.Token), 0o600),
		os.WriteFile(filepath.Join(account, "namespace"), []byte(n.nodeName), 0o600),
		os.Symlink(n.api.Certificate(), filepath.Join(account, "ca.crt")),
		// In a namespace of its own the agent starts a new cluster, and does not look for the agent before it.
		n.api.send(ctx, http.MethodPost, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, n.nodeName)),
	); err != nil {
		return err
	}
	under := []string{
		"env", "KUBERNETES_SERVICE_HOST=" + kubeAddress, fmt.Sprint("KUBERNETES_SERVICE_PORT=", n.api.Address.Port()),
		"unshare", "--mount", "sh", "-ec", asPod, run,
	}
	a, err := p.startAgentUnder(ctx, under, n.dir, n.node(), "--kubernetes",
		"--node-name", n.nodeName, "--cgroup-root", n.cgroup, "--dns-proxy", "child")
	if err != nil {
		return err
	}
	n.subject, n.logs = &a.server, a.logs
	if err := retry(ctx, func() error {
		s, err := a.status(ctx, false)
		if events := 2 * uint64(n.api.services); err == nil && s.AppliedRevision < events {
			err = fmt.Errorf("revision %d is in force, but the services and their slices are %d events", s.AppliedRevision, events)
		}
		return err
	}); err != nil {
		return err
	}
	c, err := api.New(a.socket)
	if err != nil {
		return err
	}
	defer c.Close()
	for i, namespace := range []string{n.b(), n.other(), n.a()} {
		r, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{Name: namespace, Netns: "/run/netns/" + namespace}))
		if err != nil {
			return err
		}
		if i < len(n.backends) {
			n.backends[i] = r.Msg.Endpoint.Ipv4
		}
	}
	return awaitProxy(ctx, n.work.Path())
}
