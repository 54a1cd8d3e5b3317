package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

func certificateRenew(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var target string
	var lifetime time.Duration
	var force bool
	cmd := &cobra.Command{
		Use:   "renew ID|NAME",
		Short: "Issue the successor of a certificate before it expires",
		Long: `
Write a credential with a new key, and with the name, role and scope of a valid
certificate. Only admins may renew. The old certificate stays valid until it expires or
is revoked. The command replaces a file with a valid certificate of that name, and keeps
its owner and mode. Running commands that use the file change to the new credential by
themselves.`,
		Example: `  varve certificate renew anna
  varve certificate renew grafana --expires 90d -o /etc/grafana/varve.pem`,
		Args:              cmdline.OneArg("ID or NAME"),
		ValidArgsFunction: complete.First(conn, certificateNames),
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			old, err := certificateToRenew(ctx, c, args[0])
			if err != nil {
				return err
			}
			if target == "" && strings.Contains(old.Name, "/") { // somebody else may have chosen the name
				return exit.Usagef("-o: the name %q is a path; name the file to write", old.Name)
			}
			target = cmp.Or(target, old.Name+".pem")
			save, isOwn := saveCredential, isCredentialOf(ctx, c, target, old.Name)
			if err := output.CheckNew(target, force || isOwn); err != nil {
				return err
			}
			if isOwn { // the mode of any other file was not chosen for a key
				save = replaceCredential
			}
			if lifetime == 0 {
				lifetime, err = lifetimeOf(ctx, c, old)
				if err != nil {
					return err
				}
			}
			req := &varvev1.CreateCertificateRequest{Name: old.Name, Role: old.Role, Scope: old.Scope, LifetimeNs: int64(lifetime)}
			if err := issue(ctx, c, out, req, target, save); err != nil {
				return err
			}
			fmt.Fprintf(out.Stderr, "the old certificate is valid until %s; `varve certificate revoke %s` ends it now\n",
				out.Time(old.ExpiresUnixNs), old.Id)
			return nil
		}),
	}
	cmd.Flags().Var(cmdline.Lifetime(&lifetime, 0), "expires",
		"how long the certificate is valid (default as long as the old one, or 30d if the history has deleted its event)")
	cmd.Flags().Lookup("expires").DefValue = "0" // keeps "0d" out of the help
	cmd.Flags().StringVarP(&target, "out", "o", "", "file to write, or - for standard output (default NAME.pem)")
	return output.WithForce(cmd, &force, "the file, also if it has something else than a valid certificate of that name")
}

// isCredentialOf reports whether a file has a valid certificate of an owner. In doubt, it has not.
func isCredentialOf(ctx context.Context, c *api.Client, path, name string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	stored, err := trust.Open(path)
	if err != nil {
		return false
	}
	found, err := findCertificates(ctx, c, stored.ID())
	return err == nil && found[0].Name == name
}

// certificateToRenew returns the certificate with an id, or the newest of an owner whose certificates have equal rights.
func certificateToRenew(ctx context.Context, c *api.Client, name string) (*varvev1.Certificate, error) {
	found, err := findCertificates(ctx, c, name)
	if err != nil {
		return nil, err
	}
	newest := slices.MaxFunc(found, func(a, b *varvev1.Certificate) int { return cmp.Compare(a.Revision, b.Revision) })
	for _, other := range found {
		if other.Role != newest.Role || !proto.Equal(other.Scope, newest.Scope) {
			return nil, ambiguousName(name, found)
		}
	}
	return newest, nil
}

// lifetimeOf returns for how long a certificate was issued, in whole minutes. It returns 0, which stands for the
// server's default, if the history has deleted that event.
func lifetimeOf(ctx context.Context, c *api.Client, x *varvev1.Certificate) (lifetime time.Duration, _ error) {
	stream, err := c.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{First: x.Revision, Last: x.Revision}))
	if err == nil {
		err = calls.Receive(ctx, stream, false, func(r *varvev1.Record) error {
			lifetime = max(time.Minute, time.Duration(x.ExpiresUnixNs-r.TimeUnixNs).Round(time.Minute))
			return nil
		})
	}
	if err != nil && connect.CodeOf(err) != connect.CodeOutOfRange {
		return 0, fmt.Errorf("certificate %s: its lifetime is unknown; give --expires: %w", x.Id, err)
	}
	return lifetime, nil
}

// replaceCredential writes a credential so that the program which has read the old file can also read the new one.
func replaceCredential(path string, bundle []byte) error {
	old, missing := os.Stat(path)
	err := saveCredential(path, bundle)
	if err != nil || missing != nil || !old.Mode().IsRegular() {
		return err
	}
	owner := old.Sys().(*syscall.Stat_t)
	err = os.Chown(path, int(owner.Uid), int(owner.Gid))
	if err == nil {
		err = os.Chmod(path, old.Mode().Perm())
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errOwnerLost, err)
	}
	return nil
}

// errOwnerLost is returned if a file has the new credential, but not its old owner or mode.
var errOwnerLost = errors.New("the new credential is saved, but only you can read it; set its owner and mode")
