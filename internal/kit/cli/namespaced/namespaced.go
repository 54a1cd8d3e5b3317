// Package namespaced has the flag --namespace, and parses names of the form NAMESPACE/NAME.
package namespaced

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Default is the namespace of an object that names none.
const Default = "default"

// Name is the name of an object, with its namespace.
type Name struct{ Namespace, Name string }

func (n Name) String() string { return n.Namespace + "/" + n.Name }

// Parse parses NAME or NAMESPACE/NAME. If the argument has no namespace, it uses that of the flag -n.
func Parse(cmd *cobra.Command, what, arg string) (Name, error) {
	flag := cmd.Flags().Lookup("namespace")
	ns, name, ok := strings.Cut(arg, "/")
	if !ok {
		ns, name = flag.Value.String(), arg
	} else if flag.Changed && flag.Value.String() != ns {
		return Name{}, exit.Usagef("%s %q: is in another namespace than --namespace %s", what, arg, flag.Value)
	}
	if ns == "" {
		ns = Default
	}
	if name == "" || strings.Contains(name, "/") {
		return Name{}, exit.Usagef("%s %q: write NAME or NAMESPACE/NAME", what, arg)
	}
	return Name{ns, name}, nil
}

// Qualify adds the default namespace to the name of an endpoint or a workload that has none.
func Qualify(endpoint string) string {
	if endpoint == "" || strings.Contains(endpoint, "/") {
		return endpoint
	}
	if name, ok := strings.CutPrefix(endpoint, workload.Prefix); ok {
		return workload.Prefix + Default + "/" + name
	}
	return Default + "/" + endpoint
}

// WithFlag adds the flag -n, whose default is fallback.
func WithFlag(conn *connection.Connection, out *output.Printer, cmd *cobra.Command, fallback string) *cobra.Command {
	usage := "namespace"
	if fallback == "" {
		usage = "only this namespace"
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			defer suggestNamespace(conn, out, cmd)
			return run(cmd, args)
		}
	}
	cmd.Flags().StringP("namespace", "n", fallback, usage)
	_ = cmd.RegisterFlagCompletionFunc("namespace", complete.Flag(conn, complete.Namespaces))
	return cmd
}

// suggestNamespace warns if a list is limited to a namespace that looks misspelt. That is no error of the agent. It
// ignores its own errors, since it only adds to an answer.
func suggestNamespace(conn *connection.Connection, out *output.Printer, cmd *cobra.Command) {
	name, _ := cmd.Flags().GetString("namespace")
	if name == "" || out.PrintedRows() || conn.Client() == nil {
		return
	}
	req := new(varvev1.ListNamespacesRequest)
	if at := cmd.Flags().Lookup("at"); at != nil {
		req.At = at.Value.String()
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), complete.Timeout)
	defer cancel()
	resp, err := conn.Client().Namespaces.List(ctx, connect.NewRequest(req)) // only for a hint
	if err != nil {
		return
	}
	names := slices.Collect(phrase.Names(slices.Values(resp.Msg.Namespaces), (*varvev1.Namespace).GetName))
	if hint := phrase.Hint(name, slices.Values(names)); hint != "" && !slices.Contains(names, name) {
		out.Warn("namespace " + name + " has no endpoints and no labels" + hint)
	}
}
