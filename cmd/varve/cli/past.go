package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bugtool"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/server/offline"
)

// dialArchive returns a client whose calls this process answers from an archive.
func (a *app) dialArchive() (*api.Client, error) {
	if a.socket != "" || a.server != "" || a.context != "" {
		return nil, usagef("--log: cannot be combined with --socket, --server or --context")
	}
	path, node, recorded := a.archive, a.node, a.flows
	var err error
	var archivedFlows *archive.FlowFolder
	if archive.Is(path) {
		writer, err := a.openClusterArchive()
		if err != nil {
			return nil, err
		}
		if node, archivedFlows = cmp.Or(node, writer), a.archivedFlows(); a.downloaded != nil {
			path = a.downloaded.Dir
		}
	} else if info, serr := os.Stat(path); serr == nil && info.Mode().IsRegular() {
		if a.bugtoolArchive, err = bugtool.Open(path); err != nil {
			return nil, fmt.Errorf("--log: %w", err)
		}
		if a.bugtoolArchive != nil {
			path, recorded = a.bugtoolArchive.Log, cmp.Or(recorded, a.bugtoolArchive.Flows)
		}
	}
	// A replay keeps most of its memory until the end. With fewer garbage collections it takes a fifth less
	// time.
	debug.SetGCPercent(200)
	server, err := offline.Serve(context.Background(), offline.Config{
		Path: path, Node: node, Flows: recorded, ArchivedLog: a.archiveReader, ArchivedFlows: archivedFlows, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, fmt.Errorf("--log: %w", err)
	}
	a.offline = server
	if h := server.Archive.History; h != nil && h.Damage() != nil {
		a.warnOfArchive(h.Damage().Error())
	}
	a.suggestLogNode(server.Archive.Past)
	if a.client, err = server.Client(); err != nil {
		return nil, err
	}
	return a.client, nil
}

// momentArgs lets users write a moment such as "-2h" as an argument. pflag would take it for a flag, so
// momentArgs puts a space before it, which is trimmed later. No flag begins with a digit.
func momentArgs(args []string) []string {
	out := slices.Clone(args)
	for i, arg := range out {
		if len(arg) > 2 && arg[0] == '-' && arg[1] >= '0' && arg[1] <= '9' && strings.ContainsAny(arg[len(arg)-1:], "dhms") {
			out[i] = " " + arg
		}
	}
	return out
}

// momentValue is the value of a flag such as --at: a revision or a time.
type momentValue struct {
	app *app
	to  *string
}

// moment returns a moment in the form for requests. A time without a time zone is in the zone that the output
// uses.
func (a *app) moment(text string) (string, error) {
	return past.WithZone(text, a.zone), past.Check(text)
}

func (v momentValue) String() string { return *v.to }
func (v momentValue) Type() string   { return "moment" }
func (v momentValue) Set(s string) (err error) {
	*v.to, err = v.app.moment(s)
	return err
}

// withAt adds the flag --at to a command that reads.
func (a *app) withAt(cmd *cobra.Command, at *string) *cobra.Command {
	cmd.Flags().Var(momentValue{a, at}, "at", "show the past, at a revision or time: "+momentHelp)
	_ = cmd.RegisterFlagCompletionFunc("at", cobra.NoFileCompletions)
	return cmd
}

// aboutMoment wraps a call whose request has got its field at after 13108a6c. An older agent ignores that field, and
// its answer about the present must not pass for one about the past.
func aboutMoment[Q, R any, PQ interface {
	*Q
	GetAt() string
}, PR interface {
	*R
	GetAt() *varvev1.Moment
}](call func(context.Context, *connect.Request[Q]) (*connect.Response[R], error)) func(context.Context, *connect.Request[Q]) (*connect.Response[R], error) {
	return func(ctx context.Context, req *connect.Request[Q]) (*connect.Response[R], error) {
		resp, err := call(ctx, req)
		if err == nil && PQ(req.Msg).GetAt() != "" && PR(resp.Msg).GetAt() == nil {
			return nil, errors.New("--at: the agent is too old to answer this about the past; upgrade it, or ask the file of `varve log export` with --log")
		}
		return resp, err
	}
}

// printMoment prints, on standard error, the moment of the past that a table shows.
func (a *app) printMoment(at *varvev1.Moment) {
	if at != nil {
		fmt.Fprintln(a.stderr, a.colors.dim.Sprint("at "+a.revisionAt(at.Revision, at.TimeUnixNs)))
	}
}
