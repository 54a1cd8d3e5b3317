package bugtool

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/x/input"
)

// This file has the command `varve bugtool`.

// BugtoolFile returns the default name of an archive.
func BugtoolFile(now time.Time) string {
	return "varve-bugtool-" + now.UTC().Format("20060102-150405") + ".tar.gz"
}

// Command returns `varve bugtool`. doctor writes the findings about this machine; it may be nil.
func Command(
	conn *connection.Connection, out *output.Printer, doctor func(ctx context.Context, socket string, w io.Writer) error,
) *cobra.Command {
	var file, flowsSince string
	var opts Options
	var force bool
	cmd := &cobra.Command{
		Use:   "bugtool",
		Short: "Write an archive for support, without secrets",
		Long: `
Write one archive for support. It has the agent's status, tables, policies, endpoints,
BGP sessions and routes, the newest events and flows, the agent's own log, and the machine's
interfaces, routes, firewall and eBPF programs, and what 'varve doctor' finds. It has no tokens, passwords and keys, but
names, labels and addresses of your workloads, their HTTP paths, and the notes in the log. Run it on the node, as root.

Each value that an HTTP rule asks of a header, or after a "=" in the path, becomes "removed-by-bugtool-N". The archive's
log then has other chain values than the cluster's.

With --log FILE, commands that read the state, the events or the flows answer from the archive.`,
		Example: "  varve bugtool\n  varve --log varve-bugtool.tar.gz audit why --from shop/web --to shop/db --port 5432\n" +
			"  varve --log varve-bugtool.tar.gz ui",
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			opts.Flows = max(cmdline.Age(flowsSince, out.Now()), 0)
			opts.Now, opts.Maps = out.Now(), map[string]*varvev1.DumpRequest{}
			for _, m := range render.BPFMaps {
				opts.Maps[m.Name] = m.Request()
			}
			if conn.Server == "" && doctor != nil {
				opts.Doctor = func(ctx context.Context, w io.Writer) error { return doctor(ctx, c.Address(), w) }
			}
			if file == "" {
				file = BugtoolFile(opts.Now)
			}
			var missing []string
			err := out.WriteFile(file, force, func(w io.Writer) (err error) {
				missing, err = Write(cmd.Context(), w, c, opts)
				return err
			})
			if err != nil {
				return err
			}
			if len(missing) > 0 {
				fmt.Fprintf(out.Stderr, "missing in the archive (errors.txt in it says why): %s\n", strings.Join(missing, ", "))
			}
			if file != input.StdinPath {
				fmt.Fprintln(out.Stdout, file)
			}
			return nil
		}),
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file to write; - is standard output (default varve-bugtool-TIME.tar.gz)")
	cmd.Flags().Uint64Var(&opts.Events, "events", 50_000, "how many of the newest events the archive has")
	cmd.Flags().Var(cmdline.AgeFlag(out, &flowsSince, 6*time.Hour), "flows", "the archive has the flows since this `time`: "+cmdline.TimeHelp)
	return output.WithForce(cmd, &force, "the file if it exists")
}
