package ui

import (
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// incident has the log and the flows that hack/incident/record writes, and a policy that ends the outage.
//
//go:embed incident
var incident embed.FS

// questions is a format. Its arguments are the program, the log, the flows and the policy.
const questions = `This is the record of a small shop: half an hour of real packets.
At some point, billing has lost its database. Three questions to ask, in the web UI or in
another terminal:

1. Why is it dropped, and who caused that? Click the broken line from billing to db.
     %[1]s --log %[2]s audit why --from shop/billing-0 --to shop/db-0 --port 5432

2. Did it work before, and when did it stop? Drag the timeline back.
     %[1]s --log %[2]s audit bisect --from shop/billing-0 --to shop/db-0 --port 5432

3. Would a fix work, and what else would it change? Paste the policy into "What if".
     %[1]s --log %[2]s --log-flows %[3]s audit replay %[4]s

`

func demoCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Serve the web UI on a recorded incident (needs no root)",
		Long: `
Serve the web UI on the record of a small shop, in which a policy change has cut a
connection. The command suggests three questions to ask. While it runs, the record is in
a temporary folder, so that other commands can read it with --log.`,
		Example: "  varve ui demo",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if conn.Socket+conn.Server+conn.Context != "" {
				return exit.Usagef("this command shows its own record; leave out --socket, --server and --context")
			}
			dir, err := os.MkdirTemp("", "varve-")
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
			if err := os.CopyFS(dir, incident); err != nil {
				return err
			}
			path := func(name string) string { return filepath.Join(dir, "incident", name) }
			conn.Archive = path("log.varve")
			if err := cmd.Flags().Set("log-flows", path("flows")); err != nil {
				return err
			}
			return serve(cmd, conn, out, listen, false, fmt.Sprintf(questions, os.Args[0], conn.Archive, path("flows"), path("fix.yaml")))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", defaultUI, "address of this machine to serve the web UI on")
	return cmd
}
