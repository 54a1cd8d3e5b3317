package ui

import (
	"bufio"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/policy"
)

// The code in cmd*.go has the commands of `varve ui`, which open the web UI.

// defaultUI is the address of the web page, the same as that of `cilium hubble ui`.
const defaultUI = "127.0.0.1:12000"

// Command returns `varve ui`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var listen string
	var changes bool
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Serve the web UI: connections, drops and their reasons",
		Long: `
Serve the web UI on this machine. It shows the traffic of the cluster, now or at any
recorded moment. It shows which connections broke, since when, by which rule and whose
change, and what another policy would have done. The command prints a URL, which a
browser can open for five minutes; press Enter for another one. The web UI changes nothing
unless you give --allow-changes.

To see another node, name it with --server or --context, or forward the port: "ssh -L
12000:127.0.0.1:12000 NODE". With --log the web UI shows an archive. If a node's agent
runs with --ui-serve-addr, the node serves the web UI itself, and "varve ui link" prints
its URL.`,
		Example: "  varve ui\n  varve ui -n shop\n  varve ui --listen 127.0.0.1:8080 --allow-changes\n  varve ui --log /var/lib/varve",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return serve(cmd, conn, out, listen, changes, "")
		},
	}
	cmd.Flags().StringVar(&listen, "listen", defaultUI, "address of this machine to serve the web UI on")
	cmd.Flags().BoolVar(&changes, "allow-changes", false, "let the web UI apply policies and undo changes, with your permissions")
	cmd.AddCommand(uiLinkCommand(conn, out), demoCommand(conn, out))
	namespaced.WithFlag(conn, out, cmd, "")
	cmd.Flags().Lookup("namespace").Usage = "open the web UI with this namespace chosen"
	return cmd
}

// namespaceParameter returns the end of a login URL that chooses the namespace of the flag -n; "" if there is none.
func namespaceParameter(cmd *cobra.Command) (string, error) {
	flag := cmd.Flags().Lookup("namespace")
	if flag == nil || flag.Value.String() == "" {
		return "", nil
	}
	if err := policy.CheckNamespace(flag.Value.String()); err != nil {
		return "", exit.Usagef("--namespace: %v", err)
	}
	return "&namespace=" + flag.Value.String(), nil
}

// serve serves the web UI until the command is stopped. It prints intro before the first link.
func serve(cmd *cobra.Command, conn *connection.Connection, out *output.Printer, listen string, changes bool, intro string) error {
	if !Loopback(listen) {
		return exit.Usagef(
			"--listen %s: the page is not encrypted, so it works only on this machine; give 127.0.0.1:PORT, and use `ssh -L` from others", listen,
		)
	}
	namespace, err := namespaceParameter(cmd)
	if err != nil {
		return err
	}
	client, err := conn.Dial(cmd.Context())
	if err != nil {
		return err
	}
	// The page reports other errors by itself, and recovers from them.
	_, err = client.Audit.Corrections(cmd.Context(), connect.NewRequest(new(varvev1.CorrectionsRequest)))
	if errors.As(err, new(*api.OldAgentError)) {
		return err
	}
	l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", listen)
	if errors.Is(err, syscall.EADDRINUSE) && !cmd.Flags().Changed("listen") {
		l, err = new(net.ListenConfig).Listen(cmd.Context(), "tcp", "127.0.0.1:0")
	}
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	page, rights := New(l.Addr().String(), false), Rights{API: client.Proxy(), Changes: changes}
	link := func() { fmt.Fprintf(out.Stdout, "http://%s%s%s\n", l.Addr(), page.Link(rights), namespace) }
	fmt.Fprintln(out.Stderr, intro+"Open this link in a browser. Press Enter for a new link, Ctrl-C to stop.")
	link()
	go func() {
		for lines := bufio.NewScanner(cmd.InOrStdin()); lines.Scan(); {
			link()
		}
	}()
	return serving.ServeHTTP(cmd.Context(), &http.Server{
		Handler: page.Handler(), ReadHeaderTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}, l)
}

func uiLinkCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := new(varvev1.OpenPageRequest)
	cmd := &cobra.Command{
		Use:   "link",
		Short: "Print a login URL for the web UI that a node serves",
		Long: `
Print a login URL for the web UI of a node whose agent runs with --ui-serve-addr. Whoever opens
it within five minutes has your permissions there for twelve hours, as long as your
certificate is valid: treat it as a password. The web UI changes nothing, unless you allow
it to apply policies and undo changes.`,
		Example: "  varve --server 192.0.2.1 ui link\n  varve ui link --allow-changes",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := conn.Dial(cmd.Context())
			if err != nil {
				return err
			}
			resp, err := client.Agent.OpenPage(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			return out.Print(resp.Msg, func() { fmt.Fprintln(out.Stdout, resp.Msg.Url) })
		},
	}
	cmd.Flags().BoolVar(&req.AllowChanges, "allow-changes", false, "let the web UI apply policies and undo changes, with your permissions")
	return cmd
}
