// Package accesscmd has the commands of `varve context`, which edit the saved servers.
package accesscmd

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// Context returns `varve context`.
func Context(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("context", "Save how to connect to other machines, under a name", `
A context is the address of one or more servers with your credential. Every command calls a
server of --context, $`+connection.ContextEnv+` or the context in use; without one, the agent of this
machine, which is the context "`+connection.LocalContext+`". Contexts are kept in varve/config.yaml in your
configuration folder.`, `
  varve context add prod --server 192.0.2.11 --credential anna.pem
  varve context use prod
  varve policy list --context prod`)
	cmd.Aliases = []string{"contexts"}
	cmd.AddCommand(contextList(out), contextUse(out), contextAdd(conn, out), contextDelete(out), contextShow(out))
	return cmd
}

func completeContext(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return connection.ContextNames(prefix), cobra.ShellCompDirectiveNoFileComp
}

// contextInfo describes a context, without its credential.
type contextInfo struct {
	Name    string `json:"name"`
	Server  string `json:"server,omitempty"`
	ID      string `json:"id,omitempty"`
	Expires string `json:"expires,omitempty"`
	Current bool   `json:"current"`
}

func infoOf(c *connection.Contexts, name string) contextInfo {
	info := contextInfo{Name: name, Current: name == c.Current || (name == connection.LocalContext && c.Current == "")}
	r := c.All[name]
	if r == nil {
		return info
	}
	info.Server = r.Server
	if credentials, err := r.Credentials(); err == nil { // else a call with this context reports it
		info.ID = credentials.ID()
		info.Expires = credentials.Certificate().NotAfter.UTC().Format(time.RFC3339)
	}
	return info
}

func contextList(out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "list",
		Short: "List the contexts",
		Args:  cmdline.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			all, err := connection.LoadContexts()
			if err != nil {
				return err
			}
			infos := []contextInfo{infoOf(all, connection.LocalContext)}
			for _, name := range slices.Sorted(maps.Keys(all.All)) {
				infos = append(infos, infoOf(all, name))
			}
			return printContexts(out, infos, infos)
		},
	})
}

func contextShow(out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:               "show [NAME]",
		Short:             "Show a context, or the one in use",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := connection.LoadContexts()
			if err != nil {
				return err
			}
			name := all.Current
			if len(args) > 0 {
				name = args[0]
			}
			if name == "" {
				name = connection.LocalContext
			}
			if name != connection.LocalContext {
				if _, err := all.Get(name); err != nil {
					return err
				}
			}
			info := infoOf(all, name)
			return printContexts(out, info, []contextInfo{info})
		},
	})
}

func printContexts(out *output.Printer, doc any, infos []contextInfo) error {
	if out.Format != output.Table {
		b, err := json.Marshal(doc)
		if err != nil {
			return err
		}
		return out.PrintJSON(b)
	}
	g := output.NewGrid("", "NAME", "SERVER", "CERTIFICATE", "EXPIRES").Optional("CERTIFICATE")
	for _, i := range infos {
		mark := ""
		if i.Current {
			mark = "*"
		}
		g.Add(mark, i.Name, human.OrDash(i.Server), human.OrDash(i.ID), human.OrDash(i.Expires))
	}
	out.PrintGrid(g, "no contexts")
	return nil
}

func contextUse(out *output.Printer) *cobra.Command {
	return &cobra.Command{
		Use:               "use NAME",
		Short:             "Use the server of a context for all commands from now on",
		Example:           "  varve context use prod\n  varve context use " + connection.LocalContext,
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := connection.LoadContexts()
			if err != nil {
				return err
			}
			server := "the agent of this machine"
			all.Current = ""
			if args[0] != connection.LocalContext {
				r, err := all.Get(args[0])
				if err != nil {
					return err
				}
				all.Current, server = args[0], r.Server
			}
			if err := all.Save(); err != nil {
				return err
			}
			fmt.Fprintf(out.Stdout, "commands now use %s\n", server)
			return nil
		},
	}
}

func contextAdd(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var file string
	var force bool
	cmd := &cobra.Command{
		Use:   "add NAME --server HOST[:PORT][,...] --credential FILE",
		Short: "Save a server and a credential under a name",
		Long: `
Save a server and a credential under a name. The server is any node of the cluster. If you
give several, commands use the first that works. The credential is a file that
'varve certificate create' wrote; you can delete the file afterwards.`,
		Example: `  varve context add prod --server 192.0.2.11,192.0.2.12,192.0.2.13 --credential anna.pem
  ssh root@192.0.2.11 varve certificate create anna -o - | varve context add prod --server 192.0.2.11 --credential -`,
		Args: cmdline.OneArg("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := newRemote(conn, cmd.InOrStdin(), args[0], file)
			if err != nil {
				return err
			}
			all, err := connection.LoadContexts()
			if err != nil {
				return err
			}
			if old := all.All[args[0]]; old != nil && !force && !isRenewal(cmd.Context(), old, r) {
				return exit.Nof("context %s: exists, with another credential for %s; choose another name, or give --force to replace it",
					args[0], old.Server)
			}
			all.All[args[0]] = r
			if err := all.Save(); err != nil {
				return err
			}
			fmt.Fprintf(out.Stdout, "context %s %s; `varve context use %s` makes all commands use it\n",
				args[0], out.Colors.Good.Sprint("added"), args[0])
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "credential", "", "file that 'varve certificate create' wrote, or - for standard input")
	_ = cmd.MarkFlagFilename("credential")
	return output.WithForce(cmd, &force, "a context of that name, also if it has the valid credential of somebody else")
}

func newRemote(conn *connection.Connection, stdin io.Reader, name, file string) (*connection.RemoteContext, error) {
	if name == connection.LocalContext || name == "" || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' }) {
		return nil, exit.Usagef("context %q: this name is reserved; choose another", name)
	}
	if conn.Server == "" || file == "" {
		return nil, exit.Usagef("--server, --credential: give both")
	}
	servers, err := api.HostPorts(conn.Server)
	if err != nil {
		return nil, exit.Usagef("--server: %w", err)
	}
	b, err := fileargs.ReadFile(stdin, file)
	if err != nil {
		return nil, exit.Usagef("--credential: %w", err)
	}
	r := &connection.RemoteContext{Server: strings.Join(servers, ","), Credential: string(b)}
	_, err = r.Credentials()
	return r, err
}

func contextDelete(out *output.Printer) *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME",
		Short:             "Delete a context and its credential",
		Long:              "Delete a context and its credential. The certificate stays valid until `varve certificate revoke`.",
		Args:              cmdline.OneArg("NAME"),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := connection.LoadContexts()
			if err != nil {
				return err
			}
			if _, err := all.Get(args[0]); err != nil {
				return err
			}
			delete(all.All, args[0])
			if all.Current == args[0] {
				all.Current = ""
			}
			if err := all.Save(); err != nil {
				return err
			}
			fmt.Fprintf(out.Stdout, "context %s %s\n", args[0], out.Colors.Good.Sprint("deleted"))
			return nil
		},
	}
}
