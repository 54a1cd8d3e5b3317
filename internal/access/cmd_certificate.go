package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in cmd*.go has the commands that give access to a cluster: certificate and token.

// CertificateCommand returns `varve certificate`.
func CertificateCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("certificate", "Manage mTLS client certificates for remote access", "", `
  varve certificate create anna
  varve certificate create grafana --role reader --expires 365d
  varve certificate revoke anna`)
	cmd.Aliases = []string{"certificates", "cert"}
	cmd.AddCommand(certificateCreate(conn, out), certificateList(conn, out), certificateRenew(conn, out), certificateRevoke(conn, out))
	return cmd
}

// roles are the roles of certificates, by their names on the command line.
var roles = map[string]eventpb.Role{
	"admin": eventpb.Role_ROLE_ADMIN, "reader": eventpb.Role_ROLE_READER, "restorer": eventpb.Role_ROLE_RESTORER,
	"delegate": eventpb.Role_ROLE_DELEGATE,
}

func roleName(r eventpb.Role) string { return strings.ToLower(strings.TrimPrefix(r.String(), "ROLE_")) }

func certificateCreate(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var role, target string
	var lifetime time.Duration
	var namespaces, streams, seen []string
	var force bool
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a client certificate for a person or a program",
		Long: `
Write a credential with which somebody can call varve from another machine, over mTLS. The file has
a private key, a certificate, and the certificate of the cluster's CA. Whoever
has the file has access until the certificate expires or is revoked. Use it with 'varve
context add', or with curl's --cert and --cacert.

Roles: a reader changes nothing. An admin may do everything except restore snapshots. A
restorer may do that as well. A delegate reads everything, and changes only what
--policies-in and --notes-in name. A reader with --namespaces sees only the connections
of these namespaces, with audit why, observe, audit replay and the web UI.`,
		Example: `  varve certificate create anna
  varve certificate create grafana --role reader --expires 365d -o /etc/grafana/varve.pem
  varve certificate create shop-ci --policies-in shop,shop-test --notes-in deploy/shop
  varve certificate create shop-team --namespaces shop,shop-test`,
		Args: cmdline.OneArg("NAME"),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			var scope *eventpb.Scope
			if len(namespaces)+len(streams) > 0 {
				scope = &eventpb.Scope{Namespaces: namespaces, Streams: streams}
			}
			// An empty variable in a script must not make an admin's certificate.
			limited := cmd.Flags().Changed("policies-in") || cmd.Flags().Changed("notes-in")
			if limited && !cmd.Flags().Changed("role") {
				role = "delegate"
			}
			if role == "delegate" && scope == nil {
				return exit.Usagef("a delegate needs a namespace in --policies-in or a stream in --notes-in")
			}
			if role != "delegate" && limited {
				return exit.Usagef("--policies-in and --notes-in make a delegate's certificate; leave out --role %s", role)
			}
			if cmd.Flags().Changed("namespaces") {
				otherRole := cmd.Flags().Changed("role") && role != "reader"
				if len(seen) == 0 || limited || otherRole {
					return exit.Usagef("--namespaces makes a reader's certificate; give at least one namespace, and no other role")
				}
				role, scope = "reader", &eventpb.Scope{ReadNamespaces: seen}
			}
			target = cmp.Or(target, args[0]+".pem")
			if err := output.CheckNew(target, force); err != nil {
				return err
			}
			req := &varvev1.CreateCertificateRequest{Name: args[0], Role: roles[role], LifetimeNs: int64(lifetime), Scope: scope}
			return issue(cmd.Context(), c, out, req, target, saveCredential)
		}),
	}
	flags := cmd.Flags()
	cmdline.AddChoiceFlag(cmd, &role, "role", "admin",
		"what the certificate allows: admin, reader, restorer, delegate", "admin", "reader", "restorer", "delegate")
	flags.StringSliceVar(&namespaces, "policies-in", nil, "make a delegate who may apply and delete the policies of these namespaces")
	flags.StringSliceVar(&streams, "notes-in", nil, "make a delegate who may append notes to these streams, and to those below them")
	flags.StringSliceVar(&seen, "namespaces", nil, "make a reader who sees only the connections of these namespaces")
	flags.Var(cmdline.Lifetime(&lifetime, 30*24*time.Hour), "expires", "how long the certificate is valid, such as 12h or 365d")
	flags.StringVarP(&target, "out", "o", "", "file to write, or - for standard output (default NAME.pem)")
	return output.WithForce(cmd, &force, "the file if it exists")
}

// saveCredential writes a file that only its owner can read.
func saveCredential(path string, bundle []byte) error {
	return durable.ReplaceShared(path, func(w io.Writer) error {
		_, err := w.Write(bundle)
		return err
	})
}

// issue gets a certificate for a new key, and writes the credential to the file target, or for "-" to
// standard output. It revokes a certificate that it cannot write, since that would count as a renewal for the alert.
func issue(ctx context.Context, c *api.Client, out *output.Printer, req *varvev1.CreateCertificateRequest,
	target string, save func(path string, bundle []byte) error,
) error {
	key, err := trust.NewKey()
	if err != nil {
		return err
	}
	req.PublicKey = key.Public()
	resp, err := c.Certificates.Create(ctx, connect.NewRequest(req))
	if err != nil {
		return err
	}
	bundle, err := key.Bundle(resp.Msg.Der, resp.Msg.Authority)
	if err != nil {
		return err
	}
	issued := resp.Msg.Certificate
	if target == "-" {
		_, err = out.Data.Write(bundle)
	} else {
		err = save(target, bundle)
	}
	if err != nil && !errors.Is(err, errOwnerLost) {
		if _, err := c.Certificates.Revoke(ctx, connect.NewRequest(&varvev1.RevokeCertificateRequest{Id: issued.Id})); err != nil {
			out.Warn(fmt.Sprintf("nobody has the key of certificate %s; revoke it: %v", issued.Id, err))
		}
	}
	if err != nil || target == "-" {
		return err
	}
	fmt.Fprintf(out.Stdout, "with %s, %s can log in as %s until %s\n", target, req.Name, roleName(req.Role), out.Time(issued.ExpiresUnixNs))
	return nil
}

func certificateList(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.ListCertificatesRequest
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the valid certificates of people and programs",
		Args:  cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Certificates.List, &req, func(r *varvev1.ListCertificatesResponse) {
				out.PrintMoment(r.At)
				g := output.NewGrid("ID", "NAME", "ROLE", "REVISION", "EXPIRES").Optional("REVISION")
				for _, x := range r.Certificates {
					role := roleName(x.Role)
					if seen := x.Scope.GetReadNamespaces(); len(seen) > 0 {
						role += " for " + strings.Join(seen, ", ")
					} else if x.Scope != nil {
						role += " for " + phrase.Scope(x.Scope.Namespaces, x.Scope.Streams)
					}
					g.Add(x.Id, x.Name, role, human.Number(x.Revision), out.Time(x.ExpiresUnixNs))
				}
				out.PrintGrid(g, "no certificates")
			})
		}),
	}
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

func certificateRevoke(conn *connection.Connection, out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:               "revoke ID|NAME",
		Short:             "Revoke a certificate at once",
		Long:              "Revoke a certificate at once." + report.ChangeHelp,
		Args:              cmdline.OneArg("ID or NAME"),
		ValidArgsFunction: complete.First(conn, certificateNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			found, err := findCertificates(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			if len(found) > 1 {
				return ambiguousName(args[0], found)
			}
			id := found[0].Id
			return report.Change(out, cmd, c.Certificates.Revoke,
				&varvev1.RevokeCertificateRequest{Id: id}, func(r *varvev1.RevokeCertificateResponse) {
					printRevoked(out, "certificate", id, r.Revision)
				})
		}),
	})
}

// printRevoked says that a certificate or a token was revoked.
func printRevoked(out *output.Printer, kind, id string, revision uint64) {
	fmt.Fprintf(out.Stdout, "%s %s %s at revision %d\n", kind, id, out.Colors.Good.Sprint("revoked"), revision)
}

// findCertificates returns the certificate with an id, or all of the owner with that name. None is an error.
func findCertificates(ctx context.Context, c *api.Client, name string) (found []*varvev1.Certificate, _ error) {
	resp, err := c.Certificates.List(ctx, calls.BeforeChange(&varvev1.ListCertificatesRequest{}))
	if err != nil {
		return nil, err
	}
	var known []string
	for _, x := range resp.Msg.Certificates {
		known = append(known, x.Id, x.Name)
		if x.Id == name {
			return []*varvev1.Certificate{x}, nil
		}
		if x.Name == name {
			found = append(found, x)
		}
	}
	if len(found) == 0 {
		return nil, exit.Nof("certificate %q: does not exist; `varve certificate list` shows the valid ones%s",
			name, phrase.Hint(name, slices.Values(known)))
	}
	return found, nil
}

func ambiguousName(name string, found []*varvev1.Certificate) error {
	var ids []string
	for _, x := range found {
		ids = append(ids, x.Id)
	}
	return exit.Usagef("%q has %d certificates; give the id of one: %s", name, len(ids), strings.Join(ids, ", "))
}

func certificateNames(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Certificates.List(ctx, connect.NewRequest(&varvev1.ListCertificatesRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, x := range resp.Msg.Certificates {
		out = append(out, x.Id+"\t"+x.Name+", "+roleName(x.Role))
	}
	return out, nil
}
