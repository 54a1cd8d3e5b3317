package agentcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// recovery is the result of `varve cluster recover`, as printed by -o json.
type recovery struct {
	Node     string       `json:"node"`
	Cluster  string       `json:"cluster"`
	Revision log.Revision `json:"revision"` // newest revision in the node's log
	TimeNS   int64        `json:"time_unix_ns"`
	// KnownRevision is the newest revision that another node has signed, as far as this node knows. The
	// events between the two revisions are lost.
	KnownRevision log.Revision `json:"known_revision,omitempty"`
	NewAuthority  bool         `json:"new_authority,omitempty"`
	Voters        []string     `json:"voters"` // the other voters before the recovery
	Removed       []string     `json:"removed,omitempty"`
	Done          bool         `json:"done"`

	access string // who loses access with a new CA, or gets it back with the keys of a copy
}

// Recover returns `varve cluster recover`.
func Recover(out *output.Printer, configFile string) *cobra.Command {
	var yes, dryRun bool
	agentFlags := agentflags.Set(configFile)
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover the cluster from this node when quorum is lost for good",
		Long: `
Start the cluster again from this node, when most of the voters are lost for good. This
node becomes the only voter, and keeps its log, state and endpoints. The other voters
are removed; they can join again with a new token and --reset. Workers continue by
themselves.

Events that this node never received are lost. So run this on the survivor with the
highest revision; --dry-run shows the revision of each. Never start the agent of a lost
voter again with its old state: two of three such voters would continue without this node.

The state directory may also be a copy: a backup, a restored snapshot or the copy of a
follower. Stop the agent first. The command says what it will do, and asks.`,
		Example: "  varve cluster recover --dry-run\n  varve cluster recover --yes && systemctl start varve-agent",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out.Format != output.Table && !yes && !dryRun {
				return exit.Usagef("--output %s: the command cannot ask for a confirmation; give --yes, or --dry-run to see what would be lost",
					out.Format)
			}
			if err := setting.Load(agentFlags); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			return recoverCluster(cmd.Context(), out, cmd.InOrStdin(), agentFlags.Lookup("state-dir").Value.String(), yes, dryRun)
		},
	}
	flags := cmd.Flags()
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be done and lost")
	for _, name := range []string{"state-dir", setting.FileFlag} {
		flags.AddFlag(agentFlags.Lookup(name))
	}
	return out.WithFlag(cmd)
}

func recoverCluster(ctx context.Context, out *output.Printer, stdin io.Reader, dir string, yes, dryRun bool) error {
	s, err := member.OpenSurvivor(dir)
	if err != nil {
		return exit.Nof("--state-dir: %w", err)
	}
	r := &recovery{Node: s.Node, Cluster: s.Cluster, NewAuthority: s.NeedsNewAuthority()}
	for _, v := range s.Voters {
		r.Voters = append(r.Voters, v.Name)
	}
	copied, err := epoch.LoadCopy(dir)
	if err != nil {
		return err
	}
	if s.Voted && len(r.Voters) == 0 && copied == nil {
		return exit.Nof("node %s is the only one that votes: there is no quorum to recover; start its agent", s.Node)
	}
	if err := r.readLog(ctx, dir, copied); err != nil {
		return err
	}
	slices.Sort(r.Voters)
	r.Voters = slices.Compact(r.Voters)
	if out.Format == output.Table {
		explainRecovery(out, r)
	}
	if !dryRun && !yes && !confirm(out, stdin) {
		return exit.Nof("nothing was changed")
	}
	if !dryRun {
		r.Revision, r.Removed, err = s.Recover(ctx, slog.New(slog.DiscardHandler))
		if errors.Is(err, raftlog.ErrInUse) {
			return exit.Nof("the agent runs with %s: stop it first, `systemctl stop varve-agent`", dir)
		}
		if err != nil {
			return err
		}
		r.Done = true
	}
	if out.Format != output.Table {
		doc, err := json.Marshal(r)
		if err != nil {
			return err
		}
		return out.PrintJSON(doc)
	}
	if r.Done {
		fmt.Fprintf(out.Stdout, "%s: node %s is the only one that votes, at revision %d; start its agent\n",
			out.Colors.Good.Sprint("recovered"), r.Node, r.Revision)
	}
	return nil
}

// readLog finds the newest revision in the node's log, the newest one that other nodes have signed, and who loses
// access. copied is nil if the directory is no copy.
func (r *recovery) readLog(ctx context.Context, dir string, copied *epoch.Copy) error {
	quiet := slog.New(slog.DiscardHandler)
	archive, err := past.OpenArchive(ctx, dir, quiet)
	if err != nil {
		return err
	}
	defer archive.History.Close()
	r.Revision, _ = archive.History.Last()
	if last, err := archive.Record(ctx, r.Revision); err == nil {
		r.TimeNS = last.TimeNS
	}
	if copied != nil || r.NewAuthority {
		view, err := archive.ViewOnce(ctx, r.Revision)
		if err != nil {
			return err
		}
		r.access = epoch.ValidAgain(view)
		if r.NewAuthority {
			r.access = epoch.LockedOut(view, r.Node)
		}
		if copied != nil {
			for _, v := range copied.OtherVoters(view, r.Node) {
				r.Voters = append(r.Voters, v.Name)
			}
		}
	}
	known, err := member.KnownRevision(dir, r.Cluster)
	if known > r.Revision {
		r.KnownRevision = known
	}
	return err
}

func explainRecovery(out *output.Printer, r *recovery) {
	fmt.Fprintf(out.Stdout, "node %s of cluster %s has the log up to revision %d, of %s\n", r.Node, r.Cluster, r.Revision, out.Time(r.TimeNS))
	fmt.Fprintf(out.Stdout, "- it will vote alone; %s will be removed\n", cmp.Or(strings.Join(r.Voters, " and "), "no voter"))
	lost := "all events that the others committed after that, if there are any"
	if r.KnownRevision > 0 {
		lost = fmt.Sprintf("at least revisions %d to %d, which another node has signed", r.Revision+1, r.KnownRevision)
	}
	fmt.Fprintf(out.Stdout, "- lost: %s\n", lost)
	if r.NewAuthority {
		fmt.Fprintln(out.Stdout, "- this node does not have the key of the cluster's CA: all other nodes must join again, with --reset")
	}
	if r.access != "" {
		fmt.Fprintf(out.Stdout, "- %s\n", r.access)
	}
}
