package logcmd

import (
	"cmp"
	"io"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/pbjson"
)

// Formats of an export.
const (
	exportProto   = "proto"
	exportJSON    = "json"
	exportParquet = "parquet"
)

func logExport(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := &varvev1.ReadRequest{Filter: &varvev1.Filter{}}
	var file, format string
	var force bool
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Write records to a verifiable file, or to tables for SQL",
		Long: `
Write records to a file. The format proto has the stored events, compressed, and the
state before the first one: with --log FILE, varve can verify, read and audit it without
an agent. The format json has one line of JSON for each record.

With a filter, the file has only the hashes of the other records. The chain can still be
verified, but the state cannot be computed from such a file.

The format parquet writes three tables for SQL engines into a folder: events, the hourly
flows of all nodes, and their coverage. With --force, they replace this cluster's earlier
export in that folder. Filters apply only to events. The exit code is 4 if flows are
missing. docs/log/sql.md has the columns and queries.`,
		Example: `
  varve log export -f all.varve
  varve log export -f march.varve --since 2026-03-01 --until 2026-04-01
  varve log verify --log march.varve
  varve log export --format json --kind policy-set | jq .event.actor.name
  varve log export --format parquet -f tables`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if req.Last != 0 && req.First > req.Last {
				return exit.Usagef("--from %d: is after --to %d", req.First, req.Last)
			}
			if err := checkFilter(req.Filter); err != nil {
				return err
			}
			if file == "" && format == exportProto && output.IsTerminal(out.Stdout) {
				return exit.Usagef("-f: the format proto cannot be shown in a terminal; name a file")
			}
			if format == exportParquet && (file == "" || file == input.StdinPath) {
				return exit.Usagef("-f: the format parquet has several files; name a folder")
			}
			conn.WithFlows = format == exportParquet
			c, err := conn.Dial(cmd.Context())
			if err != nil {
				return err
			}
			mayBeOld := calls.CatchUpWithLeader(cmd.Context(), c)
			if mayBeOld {
				calls.WarnMayBeOld(out, "export")
			}
			if format == exportParquet {
				err = exportTables(cmd.Context(), c, out, req, file, force)
			} else {
				err = out.WriteFile(file, force, func(w io.Writer) error { return export(c, cmd, req, format, w) })
			}
			return cmp.Or(err, report.Exit(calls.CopyReport(mayBeOld)))
		},
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file to write, or folder for parquet (default standard output)")
	cmdline.AddChoiceFlag(cmd, &format, "format", exportProto, "format: proto, json, parquet", exportProto, exportJSON, exportParquet)
	output.WithForce(cmd, &force, "the file, or this cluster's earlier tables in the folder")
	withSpan(out, cmd, req)
	withFilter(cmd, req.Filter)
	return cmd
}

func export(c *api.Client, cmd *cobra.Command, req *varvev1.ReadRequest, format string, w io.Writer) error {
	if format == exportJSON {
		return calls.ReadLog(cmd.Context(), c, req, func(r *varvev1.Record) error {
			doc, err := pbjson.MarshalWhole(r)
			if err != nil {
				return err
			}
			_, err = w.Write(append(doc, '\n'))
			return err
		})
	}
	stream, err := c.Log.Export(cmd.Context(), connect.NewRequest(req))
	if err != nil {
		return err
	}
	return calls.WriteStream(w, stream)
}
