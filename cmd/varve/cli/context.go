package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/input"
)

func (a *app) contextCommand() *cobra.Command {
	cmd := group("context", "Save how to connect to other machines, under a name", `
A context is the address of a server with your credential for it. Every command calls the
server of --context, $`+contextEnv+` or the context in use; without one, the agent of this
machine, which is the context "`+localContext+`". Contexts are kept in varve/config.yaml in your
configuration folder.`, `
  varve context add prod --server 192.0.2.11 --credential anna.pem
  varve context use prod
  varve policy list --context prod`)
	cmd.Aliases = []string{"contexts"}
	cmd.AddCommand(a.contextList(), a.contextUse(), a.contextAdd(), a.contextDelete(), a.contextShow())
	return cmd
}

func completeContext(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return contextNames(prefix), cobra.ShellCompDirectiveNoFileComp
}

// contextInfo describes a context, without its credential.
type contextInfo struct {
	Name    string `json:"name"`
	Server  string `json:"server,omitempty"`
	ID      string `json:"id,omitempty"`
	Expires string `json:"expires,omitempty"`
	Current bool   `json:"current"`
}

func (c *contexts) info(name string) contextInfo {
	info := contextInfo{Name: name, Current: name == c.Current || name == localContext && c.Current == ""}
	r := c.All[name]
	if r == nil {
		return info
	}
	info.Server = r.Server
	if credentials, err := r.credentials(); err == nil {
		info.ID = credentials.ID()
		info.Expires = credentials.Certificate().NotAfter.UTC().Format(time.RFC3339)
	}
	return info
}

func (a *app) contextList() *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the contexts",
		Args:    noArgs,
		RunE: func(*cobra.Command, []string) error {
			all, err := loadContexts()
			if err != nil {
				return err
			}
			infos := []contextInfo{all.info(localContext)}
			for _, name := range slices.Sorted(maps.Keys(all.All)) {
				infos = append(infos, all.info(name))
			}
			return a.printContexts(infos, infos)
		},
	})
}

func (a *app) contextShow() *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:               "show [NAME]",
		Short:             "Show a context, or the one in use",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := loadContexts()
			if err != nil {
				return err
			}
			name := all.Current
			if len(args) > 0 {
				name = args[0]
			}
			if name == "" {
				name = localContext
			}
			if name != localContext {
				if _, err := all.get(name); err != nil {
					return err
				}
			}
			info := all.info(name)
			return a.printContexts(info, []contextInfo{info})
		},
	})
}

func (a *app) printContexts(doc any, infos []contextInfo) error {
	if a.output != formatTable {
		b, err := json.Marshal(doc)
		if err != nil {
			return err
		}
		return a.printJSON(b)
	}
	g := newGrid("", "NAME", "SERVER", "CERTIFICATE", "EXPIRES").optional("CERTIFICATE")
	for _, i := range infos {
		mark := ""
		if i.Current {
			mark = "*"
		}
		g.add(mark, i.Name, orDash(i.Server), orDash(i.ID), orDash(i.Expires))
	}
	a.printGrid(g, "no contexts")
	return nil
}

func (a *app) contextUse() *cobra.Command {
	return &cobra.Command{
		Use:               "use NAME",
		Short:             "Use the server of a context for all commands from now on",
		Example:           "  varve context use prod\n  varve context use " + localContext,
		Args:              oneArg("NAME"),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := loadContexts()
			if err != nil {
				return err
			}
			server := "the agent of this machine"
			if all.Current = ""; args[0] != localContext {
				r, err := all.get(args[0])
				if err != nil {
					return err
				}
				all.Current, server = args[0], r.Server
			}
			if err := all.save(); err != nil {
				return err
			}
			fmt.Fprintf(a.stdout, "commands now use %s\n", server)
			return nil
		},
	}
}

func (a *app) contextAdd() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "add NAME --server HOST[:PORT] --credential FILE",
		Short: "Save a server and a credential under a name",
		Long: `
Save a server and a credential under a name. The server is any node of the cluster. The
credential is a file that 'varve certificate create' wrote; you can delete the file
afterwards.`,
		Example: `  varve context add prod --server 192.0.2.11 --credential anna.pem
  ssh root@192.0.2.11 varve certificate create anna -o - | varve context add prod --server 192.0.2.11 --credential -`,
		Args: oneArg("NAME"),
		RunE: func(_ *cobra.Command, args []string) error {
			r, err := a.newRemote(args[0], file)
			if err != nil {
				return err
			}
			all, err := loadContexts()
			if err != nil {
				return err
			}
			all.All[args[0]] = r
			if err := all.save(); err != nil {
				return err
			}
			fmt.Fprintf(a.stdout, "context %s %s; `varve context use %s` makes all commands use it\n", args[0], a.colors.good.Sprint("added"), args[0])
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "credential", "", "file that 'varve certificate create' wrote, or - for standard input")
	_ = cmd.MarkFlagFilename("credential")
	return cmd
}

func (a *app) newRemote(name, file string) (*remote, error) {
	if name == localContext || name == "" || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' }) {
		return nil, usagef("context %q: this name is reserved; choose another", name)
	}
	if a.server == "" || file == "" {
		return nil, usagef("--server, --credential: give both")
	}
	server, err := api.HostPort(a.server)
	if err != nil {
		return nil, usagef("--server: %w", err)
	}
	read := func() ([]byte, error) { return input.ReadFile(file) }
	if file == "-" {
		read = func() ([]byte, error) { return input.Read("stdin", a.stdin) }
	}
	b, err := read()
	if err != nil {
		return nil, usagef("--credential: %w", err)
	}
	r := &remote{Server: server, Credential: string(b)}
	_, err = r.credentials()
	return r, err
}

func (a *app) contextDelete() *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME",
		Aliases:           []string{"rm"},
		Short:             "Delete a context and its credential",
		Long:              "Delete a context and its credential. The certificate stays valid until `varve certificate revoke`.",
		Args:              oneArg("NAME"),
		ValidArgsFunction: completeContext,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := loadContexts()
			if err != nil {
				return err
			}
			if _, err := all.get(args[0]); err != nil {
				return err
			}
			delete(all.All, args[0])
			if all.Current == args[0] {
				all.Current = ""
			}
			if err := all.save(); err != nil {
				return err
			}
			fmt.Fprintf(a.stdout, "context %s %s\n", args[0], a.colors.good.Sprint("deleted"))
			return nil
		},
	}
}
