package connectivity

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kubernetes"
)

// The code in cmd*.go has `varve connectivity`.

// Command returns `varve connectivity`.
func Command(out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("connectivity", "Test the network of a Kubernetes cluster", "", "  varve connectivity test")
	cmd.AddCommand(testCommand(out), &cobra.Command{
		Use: "serve NAME", Short: "Answer probes, in a pod of the test", Args: cmdline.OneArg("NAME"), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			server, err := ServeProbes(args[0], netip.AddrPortFrom(netip.Addr{}, ProbePort))
			if err != nil {
				return err
			}
			<-cmd.Context().Done()
			return server.Close()
		},
	}, &cobra.Command{
		Use: "probe JSON", Short: "Try connections, in a pod of the test", Args: cmdline.OneArg("JSON"), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			var request ProbeRequest
			if err := json.Unmarshal([]byte(args[0]), &request); err != nil {
				return exit.Usagef("JSON: %w", err)
			}
			return json.NewEncoder(out.Stdout).Encode(RunProbe(cmd.Context(), request))
		},
	})
	return cmd
}

func testCommand(out *output.Printer) *cobra.Command {
	var kubectl kubernetes.KubectlFlags
	var expressions []string
	test := Test{ProbeHere: RunProbe, Warn: out.Warn}
	cmd := &cobra.Command{
		Use:   "test",
		Short: "Test pods, Services, DNS and policies with real packets",
		Long: `
Start pods on two nodes, and try their connections, within a node and between nodes: to pods,
a ClusterIP, a NodePort, DNS and the outside, and then with policies that allow and deny. This
machine is the external client of a NodePort. Each check prints a line, and "audit why"
explains a failure. The last check runs "varve status" on the nodes.

The command needs a kubeconfig with the rights of an admin, and finds varve in the namespace
$VARVE_NAMESPACE or kube-system. Its pods have the image of the agents. They run in a new
namespace, which it removes at the end, also after Ctrl-C. Without Kubernetes, run
"varve demo --self-test" instead.

The exit code is 1 if a check fails, and else 4 if one could not run. A check that the
cluster's settings rule out is "n/a", and does not count.`,
		Example: `
  varve connectivity test
  varve connectivity test --external-target example.com:443
  varve connectivity test --nodes node-1,node-2 -o json
  varve connectivity test --test '!external-client'`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err := errors.Join(checkPlace(cmd), complete(&test, expressions)); err != nil {
				return err
			}
			test.Cluster, err = kubernetes.NewKubectl(kubectl)
			if err != nil {
				return fmt.Errorf("%w\nthis command tests a Kubernetes cluster; without one, run \"varve demo --self-test\" on a node", err)
			}
			return runTest(cmd.Context(), out, test)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&kubectl.Kubeconfig, "kubeconfig", "", "the kubeconfig file (default $KUBECONFIG or ~/.kube/config)")
	flags.StringVar(&kubectl.Context, "context", "", "the context in the kubeconfig (default the current one)")
	flags.StringVar(&kubectl.As, "as", "", "impersonate this user")
	flags.StringArrayVar(&kubectl.AsGroups, "as-group", nil, "impersonate this group; repeatable")
	flags.StringVar(&test.NamespacePrefix, "test-namespace", "varve-test", "name of the namespace to make; it gets a random suffix")
	flags.StringVar(&test.Image, "image", "", "image of varve for the test's pods (default that of the agents)")
	flags.StringSliceVar(&test.Nodes, "nodes", nil, "the two nodes to test, or one (default two ready ones)")
	flags.StringVar(&test.NodeSelector, "node-selector", "", "choose among the nodes with these labels, such as pool=blue")
	flags.BoolVar(&test.SingleNode, "single-node", false, "test one node, and leave out the checks between nodes")
	flags.StringVar(&test.ExternalTarget, "external-target", "",
		"HOST[:PORT] of a TCP server that pods must reach, by default at port 443 (default the API server's own address)")
	flags.StringSliceVar(&expressions, "test", nil,
		"run the checks whose names match a regular expression; one that begins with ! leaves them out")
	flags.Var(cmdline.Duration(&test.ConnectTimeout, 2*time.Second), "connect-timeout",
		"how long a connection may take to answer; a new Service or policy may take ten times as long")
	flags.Var(cmdline.Duration(&test.Timeout, 5*time.Minute), "timeout", "how long the test may take; its pods must start in half of that")
	cmd.MarkFlagsMutuallyExclusive("nodes", "node-selector")
	cmd.MarkFlagsMutuallyExclusive("nodes", "single-node")
	return out.WithFlag(cmd)
}

// checkPlace refuses to run where the user's kubeconfig would not choose the cluster.
func checkPlace(cmd *cobra.Command) error {
	for _, name := range []string{"server", "socket"} {
		if cmd.Flags().Changed(name) {
			return exit.Usagef("--%s: this command reaches the cluster through Kubernetes; give --kubeconfig or --context", name)
		}
	}
	if os.Getenv("VARVE_NODE_NAME") != "" && os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		return exit.Usagef("an agent's pod may not make pods; run the program varve on your machine, not the script kubectl-varve or --in-pod")
	}
	return nil
}

// complete checks the flags, and fills in what follows from them.
func complete(test *Test, expressions []string) (err error) {
	test.Home = cmp.Or(os.Getenv("VARVE_NAMESPACE"), "kube-system")
	test.SingleNode = test.SingleNode || len(test.Nodes) == 1
	twice := len(test.Nodes) == 2 && test.Nodes[0] == test.Nodes[1]
	switch {
	case len(test.Nodes) > 2 || twice:
		return exit.Usagef("--nodes: give one node, or two different ones")
	case len(validation.IsDNS1123Label(test.NamespacePrefix+strings.Repeat("x", SuffixLength))) > 0 || test.NamespacePrefix == "":
		return exit.Usagef("--test-namespace: give at most %d lower-case letters, digits and dashes",
			validation.DNS1123LabelMaxLength-SuffixLength)
	case test.ConnectTimeout <= 0:
		return exit.Usagef("--connect-timeout: give more than 0")
	case test.Timeout <= 0:
		return exit.Usagef("--timeout: give more than 0")
	}
	test.Filter, err = ParseFilter(expressions)
	if err != nil {
		return exit.Usagef("--test: %w", err)
	}
	if test.ExternalTarget != "" {
		test.ExternalTarget, err = withPort(test.ExternalTarget)
	}
	return err
}

func withPort(target string) (string, error) {
	host, port, err := net.SplitHostPort(target)
	if err != nil {
		host, port = strings.Trim(target, "[]"), "443"
	}
	_, noAddress := netip.ParseAddr(host)
	isName := len(validation.IsDNS1123Subdomain(strings.ToLower(strings.TrimSuffix(host, ".")))) == 0
	at, noPort := netip.ParseAddrPort("0.0.0.0:" + port)
	isHost := noAddress == nil || isName
	if !isHost || noPort != nil || at.Port() == 0 {
		return "", exit.Usagef("--external-target: %q is not HOST or HOST:PORT", target)
	}
	return net.JoinHostPort(host, port), nil
}

func runTest(ctx context.Context, out *output.Printer, test Test) error {
	// Neither a closed terminal nor a closed pipe may end the process before it has cleaned up.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	closedPipe := make(chan os.Signal, 1)
	signal.Notify(closedPipe, syscall.SIGPIPE)
	defer signal.Stop(closedPipe)

	r := newReport(out)
	test.Began, test.Report = r.begin, r.add
	return r.end(ctx, test.Run(ctx))
}
