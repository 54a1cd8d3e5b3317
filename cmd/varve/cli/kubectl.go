package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/bugtool"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/kubeapi"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/shell"
)

const pluginName = "kubectl varve"

// commandsWithoutPlugin start a process on a machine, so texts name them without kubectl.
var commandsWithoutPlugin = []string{"agent", "dns-proxy", "cni", "demo"}

// ScriptPath is the path by which the script deploy/kubernetes/kubectl-varve starts the program in its pod. The path is
// the sign for that, because `kubectl exec` cannot set a variable, and a pod of an older release refuses a new flag.
const ScriptPath = "/./varve"

// RunForScript is [Run] for a user who has typed `kubectl varve`.
func RunForScript(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	kubernetes.ResolveServiceNames()
	a := newApp(stdin, stdout, stderr)
	a.namePlugin()
	return a.run(ctx, args)
}

// namePlugin lets the commands in all texts begin with `kubectl varve`.
func (a *app) namePlugin() {
	a.out.Commands.Program, a.out.Commands.Fixed = pluginName, commandsWithoutPlugin
}

// RunKubectl is [Run] for the plugin `kubectl varve`.
func RunKubectl(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	p, root := newPlugin(stdin, stdout, stderr)
	return p.report(ctx, p.runLine(ctx, root, args))
}

// plugin is one run of `kubectl varve`.
type plugin struct {
	*app
	stdin io.Reader
	line  kubernetes.KubectlLine
	route kubernetes.KubectlRoute
	// noCluster is the error of the kubeconfig. It matters only to commands that need the cluster.
	noCluster error
}

func newPlugin(stdin io.Reader, stdout, stderr io.Writer) (*plugin, *cobra.Command) {
	p := &plugin{stdin: stdin}
	p.app = newApp(p.stdin, stdout, stderr)
	p.namePlugin()
	p.conn.Kubernetes, p.conn.KubeAPI = p.open, p.openKubeAPI
	root := p.root()
	p.line.AddFlags(root)
	return p, root
}

// program returns the start of a command that reaches the same cluster and node as this one.
func (p *plugin) program() string {
	words := []string{pluginName}
	flags := [][2]string{{"--kubeconfig", p.line.Flags.Kubeconfig}, {"--context", p.line.Flags.Context}, {"--on-node", p.line.Node}}
	for _, flag := range flags {
		if flag[1] != "" {
			words = append(words, flag[0], shell.Word(flag[1]))
		}
	}
	return strings.Join(words, " ")
}

func (p *plugin) runLine(ctx context.Context, root *cobra.Command, args []string) error {
	completes := len(args) > 1 && args[0] == cobra.ShellCompRequestCmd
	words := args
	if completes {
		words = args[1 : len(args)-1]
	}
	if err := p.line.Parse(root, words); err != nil {
		return exit.Usagef("%w", err)
	}
	if p.line.Value("help") == "" {
		p.out.Commands.Program = p.program()
	}
	p.route = kubernetes.KubectlRoute{Line: &p.line, Home: os.Getenv("VARVE_NAMESPACE"), Warn: p.out.Warn}
	defer p.route.Close()
	namespace := namespaced.Default
	p.route.Cluster, p.noCluster = kubernetes.NewKubectl(p.line.Flags)
	if p.noCluster == nil {
		namespace = p.route.Cluster.Namespace
	}
	p.line.SetDefaultNamespace(namespace)
	switch {
	case completes:
		return p.execute(ctx, root, args)
	case p.line.Command() == "bugtool" && p.line.Value("help")+p.line.Value("log")+p.line.Value("server") == "":
		return p.bugtool(ctx, p.line.Args(namespace))
	case p.line.RunsInPod():
		return p.runInPod(ctx, p.line.PodArgs(namespace), p.podOutput())
	}
	err := p.execute(ctx, root, p.line.Args(namespace))
	if err == nil && p.line.Command() == "ui link" {
		p.keepLogin(ctx)
	}
	return err
}

// open is called when a command needs the API.
func (p *plugin) open(ctx context.Context) (http.RoundTripper, error) {
	if p.noCluster != nil {
		return nil, p.noCluster
	}
	return p.route.Open(ctx)
}

// openKubeAPI is called when a command changes objects of Kubernetes.
func (p *plugin) openKubeAPI() (*kubeapi.Client, error) {
	if p.noCluster != nil {
		return nil, p.noCluster
	}
	return p.route.Cluster.API()
}

// podOutput returns the writer for the standard output of a command in the pod, which knows neither the terminal nor the plugin.
func (p *plugin) podOutput() io.Writer {
	format := cmp.Or(p.line.Value("output"), output.Table)
	if printsData(p.line.Command()) || (format != output.Table && format != "wide") {
		return p.out.Data
	}
	return p.out.Stdout
}

func (p *plugin) runInPod(ctx context.Context, args []string, stdout io.Writer) error {
	if p.noCluster != nil {
		return p.noCluster
	}
	code, err := p.route.Exec(ctx, args, p.stdin, stdout, p.out.Stderr)
	if err != nil {
		return fmt.Errorf("this command line runs in varve's pod: %w", err)
	}
	if code != exit.Yes {
		return &exit.Error{Code: code}
	}
	return nil
}

// bugtool collects in the pod, so that the archive is about the node, and writes it here.
func (p *plugin) bugtool(ctx context.Context, args []string) error {
	file := cmp.Or(p.line.Value("file"), bugtool.BugtoolFile(p.out.Now()))
	force := p.line.Value("force") == "true"
	err := p.out.WriteFile(file, force, func(w io.Writer) error { return p.runInPod(ctx, append(args, "--file=-"), w) })
	if err == nil && file != input.StdinPath {
		fmt.Fprintln(p.out.Data, file)
	}
	return err
}

// keepLogin waits while the link of a user who has logged in is used.
func (p *plugin) keepLogin(ctx context.Context) {
	forward := p.route.ForwardCommand(ctx)
	if forward == "" {
		return
	}
	if p.line.Flags.Context != "" {
		forward = strings.Replace(forward, "kubectl", "kubectl --context "+p.line.Flags.Context, 1)
	}
	fmt.Fprintf(p.out.Stderr, "Run this in another terminal, and open the link:\n  %s\nYou stay logged in until you press Ctrl-C.\n", forward)
	<-ctx.Done()
}
