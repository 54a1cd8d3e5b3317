package cli

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/feature/stateapi"
	"github.com/varve-net/varve/internal/owned"
	"github.com/varve-net/varve/internal/view/undo"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/past"
)

func (a *app) snapshotCommand() *cobra.Command {
	cmd := group("snapshot", "Save the state to a file, show its content, and restore it", `
A snapshot is a file of the whole state at one revision, with its checksums, its
digest and its chain value. Every reading command answers from it with --log FILE.`, `
  varve snapshot save -f today.varve
  varve snapshot inspect today.varve
  varve snapshot restore today.varve
  varve snapshot restore today.varve --state-dir /var/lib/varve`)
	cmd.AddCommand(a.snapshotSave(), a.snapshotInspect(), a.snapshotRestore())
	return cmd
}

func (a *app) snapshotSave() *cobra.Command {
	var req varvev1.SaveSnapshotRequest
	var file string
	cmd := &cobra.Command{
		Use:     "save -f FILE",
		Short:   "Save the state of now, or of a past moment",
		Example: "  varve snapshot save -f today.varve\n  varve snapshot save -f before.varve --at 2026-03-01T03:00:00Z",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			if file == "" && isTerminal(a.stdout) {
				return usagef("-f: a snapshot cannot be shown in a terminal; name a file")
			}
			return a.writeFile(file, func(w io.Writer) error {
				stream, err := c.Snapshots.Save(cmd.Context(), connect.NewRequest(&req))
				if err != nil {
					return err
				}
				return writeStream(w, stream)
			})
		}),
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "file to write (default standard output)")
	return a.withAt(cmd, &req.At)
}

func (a *app) snapshotInspect() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Check a file, and show what it contains",
		Long: `
Check every byte of a snapshot or an export, replay its records if it has any, and
show the state that it leads to. No agent is needed. The exit code is 1 if the file
is damaged, cut off or of a later format.`,
		Example: "  varve snapshot inspect today.varve",
		Args:    oneArg("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := past.ReadSource(cmd.Context(), args[0])
			if err != nil {
				return fileError(args[0], err)
			}
			v := s.State.View()
			chain, digest := v.Chain(), v.Digest()
			resp := &varvev1.AuditAtResponse{
				At:      &varvev1.Moment{Revision: uint64(v.Revision()), TimeUnixNs: v.TimeNS()},
				Cluster: v.Cluster(), Chain: chain[:], StateDigest: digest[:], Node: s.Header.Node,
			}
			resp.State = stateapi.Summary(v)
			resp.Counts = stateapi.Counts(resp.State, "namespace", "node", "identity", "endpoint", "policy") // as in older releases
			return a.print(resp, func() {
				g := newGrid()
				g.add("File", fmt.Sprintf("%s, %d bytes, intact", args[0], s.Bytes))
				g.add("Saved", a.formatTime(s.Header.CreatedUnixNs)+" by varve "+orDash(s.Header.Version)+" on node "+orDash(s.Header.Node))
				if h := s.Signed; h != nil {
					g.add("Signed", fmt.Sprintf("%s as node %s, with key %s", a.formatTime(h.SignedNS), h.Node, h.KeyID()))
				} else {
					g.add("Signed", a.colors.warn.Sprint("by nobody"))
				}
				g.add("State", a.revisionAt(resp.At.Revision, resp.At.TimeUnixNs))
				g.add("Cluster", resp.Cluster)
				g.add("Chain", hex.EncodeToString(resp.Chain))
				g.add("State digest", hex.EncodeToString(resp.StateDigest))
				addCounts(g, resp)
				a.printGrid(g, "")
			})
		},
	}
	return a.withOutput(cmd)
}

// fileError turns an error about a file's content into the answer no (exit code 1). A missing or unreadable file
// stays an ordinary error.
func fileError(path string, err error) error {
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) {
		return err
	}
	return answerNof("%s: %v", path, err)
}

func (a *app) snapshotRestore() *cobra.Command {
	var dir, node string
	var at string
	var dryRun, unverified, otherLog bool
	var scope varvev1.RestoreScope
	var witnesses *witnessFlag
	cmd := &cobra.Command{
		Use:   "restore [FILE]",
		Short: "Restore objects from a file or the past, or make a new node",
		Long: `
Without --state-dir, set objects of a running cluster back to those in a snapshot of its
log or, with --at, to those of a past moment. All of them change at the same moment, by
one event. Objects that are the same in both are not touched. Root may restore, and
members of the agent's --restore-group.

By default these are policies and namespaces. --all also restores services with their
addresses, backends, exports, pools, L2 and BGP objects, labels of nodes, and settings.
--only and --except take kinds (service, pool), streams (service/shop/web), or
namespace/NAME for all that is in a namespace. varve names each object that differs and
was left out. Nodes, endpoints, DNS names and credentials always stay as they are. With
--at, --all or --only, varve prints the objects of Kubernetes as manifests to apply there.

With --state-dir, make the state directory of a new node: its log goes on after the
snapshot's revision and continues its chain. The directory must be empty. Start the
agent with it, and the same --cluster-name and --node-name, afterwards.

varve first checks the whole file. It refuses a file that is damaged, of another cluster
or of a later format, or for which the node's maps have no room. If the agent ends
before the restore is complete, nothing of it is in force.

varve also checks that nobody has changed the file. It compares the file with what the
log had at that revision. If the log no longer has it, a node whose key is in the log
must have signed the file. A new node has no log: give a head that you kept of the old
one (--witness), signed with the same key as the file. Without any of these, you must
give --unverified.`,
		Example: `
  varve snapshot restore today.varve --dry-run
  varve snapshot restore today.varve
  varve snapshot restore today.varve --all
  varve snapshot restore --at -10m --only namespace/shop
  varve snapshot restore today.varve --state-dir /var/lib/varve --witness heads`,
		Args: func(cmd *cobra.Command, args []string) error {
			if at == "" {
				return oneArg("FILE")(cmd, args)
			}
			if len(args) > 0 || dir != "" || unverified || otherLog {
				return usagef("--at: takes the objects from the log; give no FILE, --state-dir, --unverified or --other-log")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if scope.All && len(scope.Only) > 0 {
				return usagef("--only: give it or --all, not both")
			}
			if cmd.Flags().Changed("only") && len(scope.Only) == 0 {
				return usagef("--only: is empty; give a kind, a stream or namespace/NAME")
			}
			options := &varvev1.RestoreSnapshotRequest{DryRun: dryRun, Unverified: unverified, OtherLog: otherLog}
			if scope.All || otherLog || len(scope.Only)+len(scope.Except) > 0 {
				options.Scope = &scope
			}
			if dir != "" && options.Scope != nil {
				return usagef("--state-dir: a new node gets the whole state; give no --all, --only, --except or --other-log")
			}
			if dir != "" {
				if dryRun {
					return usagef("--dry-run: needs a running agent; `varve snapshot inspect` shows what is in a file")
				}
				heads, err := witnesses.heads()
				if err != nil {
					return err
				}
				return a.restoreNew(cmd, args[0], dir, node, heads, unverified)
			}
			if node != "" {
				return usagef("--node-name: needs --state-dir")
			}
			if len(witnesses.given) > 0 {
				return usagef("--witness: needs --state-dir; a running agent checks the file with its own log")
			}
			if at != "" {
				return a.restoreAt(cmd, &varvev1.RestoreAtRequest{At: at, Scope: options.Scope, DryRun: dryRun})
			}
			return a.restoreRunning(cmd, args[0], options)
		},
	}
	cmd.Flags().StringVar(&dir, "state-dir", "", "without an agent: make a new state directory here")
	cmd.Flags().StringVar(&node, "node-name", "", "with --state-dir: name of the new node (default the one that saved the file)")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would change, and change nothing")
	cmd.Flags().BoolVar(&unverified, "unverified", false, "accept a file even if neither the log nor a signature confirms it")
	cmd.Flags().BoolVar(&scope.All, "all", false, "restore all that people have applied, not only policies and namespaces")
	cmd.Flags().StringSliceVar(&scope.Only, "only", nil, "restore only these kinds, streams or namespace/NAME; kinds: "+strings.Join(undo.Kinds(), ", "))
	cmd.Flags().StringSliceVar(&scope.Except, "except", nil, "leave these kinds, streams or namespace/NAME as they are")
	cmd.Flags().BoolVar(&otherLog, "other-log", false, "accept a file of another log with the same cluster name, which nobody here can confirm")
	for _, name := range []string{"only", "except"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(undo.Kinds(), cobra.ShellCompDirectiveNoFileComp))
	}
	a.withAt(cmd, &at).Flags().Lookup("at").Usage = "without a file: restore the objects of a revision or time: " + momentHelp
	witnesses = a.withWitness(cmd)
	_ = cmd.MarkFlagDirname("state-dir")
	return a.withOutput(cmd)
}

// restoreNew makes a new state directory from a file.
func (a *app) restoreNew(cmd *cobra.Command, file, dir, node string, heads []*witness.Head, unverified bool) error {
	s, err := past.ReadSource(cmd.Context(), file)
	if err != nil {
		return fileError(file, err)
	}
	vouched, err := verifySigner(s, heads)
	if err != nil && !unverified {
		return answerNof("%s: no trusted node has signed it: %v; if you know where the file comes from, restore it with --unverified", file, err)
	}
	if node == "" {
		node = s.Header.Node
	}
	if node == "" {
		return usagef("--node-name: the file does not say which node saved it; name the node")
	}
	if empty, err := owned.Empty(dir); err == nil && !empty {
		return answerNof("%s: is not empty; choose another directory, or move this one away", dir)
	}
	v := s.State.View()
	identity, err := identityIn(dir, v, s.Header.Cluster, node)
	if err != nil {
		return err
	}
	err = raftlog.Seed(cmd.Context(), raftlog.Config{
		Dir: filepath.Join(dir, "log"), Cluster: identity.Cluster, Raft: cluster.RaftConfig(identity), Logger: slog.New(slog.DiscardHandler),
	}, s.State, nil)
	if err != nil {
		return err
	}
	fmt.Fprintf(a.stdout, "%s %s for cluster %s, node %s: its log continues after revision %d\n", dir, a.colors.good.Sprint("made"), identity.Cluster, node, v.Revision())
	fmt.Fprintf(a.stderr, "vouched for by %s\n", vouched)
	if who := epoch.LockedOut(v, node); who != "" {
		fmt.Fprintf(a.stderr, "a snapshot has no keys, so if this node continues alone, %s\n", who)
	}
	return nil
}

// identityIn stores the identity of a node that goes on from a state. If the state has a node of this name, the new
// one gets its server id, because the log refuses the name to every other server.
func identityIn(dir string, state fsm.View, clusterName, node string) (cluster.Identity, error) {
	if n, ok := state.Node(node); ok && !n.Left && n.ServerID != "" {
		identity := cluster.Identity{Cluster: clusterName, Node: node, ServerID: n.ServerID}
		return identity, cluster.WriteIdentity(dir, identity)
	}
	return cluster.LoadOrCreateIdentity(dir, clusterName, node)
}

// verifySigner checks who signed a file: one of the given heads must be signed with the same key. It returns the
// signer, or "nobody" and an error.
func verifySigner(s *past.Source, heads []*witness.Head) (string, error) {
	h := s.Signed
	if h == nil {
		return "nobody", errors.New("no node signed it")
	}
	for _, kept := range heads {
		if kept.Key == h.Key && kept.Cluster == h.Cluster && kept.Node == h.Node {
			return fmt.Sprintf("node %s, with the key %s of the head of revision %d", h.Node, h.KeyID(), kept.Revision), nil
		}
	}
	if len(heads) > 0 {
		return "nobody", fmt.Errorf("it was signed as node %s with key %s, but none of the given heads has this key", h.Node, h.KeyID())
	}
	return "nobody", fmt.Errorf("it was signed as node %s with key %s, which is unknown here; give a head of the log that you have kept: --witness FILE|LINE", h.Node, h.KeyID())
}

// restoreChunk is how much of the file one message has.
const restoreChunk = 256 << 10

func (a *app) restoreRunning(cmd *cobra.Command, file string, options *varvev1.RestoreSnapshotRequest) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	c, err := a.dial()
	if err != nil {
		return err
	}
	if options.Scope != nil {
		// An older agent would ignore the scope, and restore all policies. A newer one finds this request invalid.
		_, err := c.Snapshots.RestoreAt(cmd.Context(), connect.NewRequest(&varvev1.RestoreAtRequest{DryRun: true}))
		if connect.CodeOf(err) != connect.CodeInvalidArgument {
			return fmt.Errorf("asking whether the agent knows --all, --only, --except and --other-log: %w", err)
		}
	}
	stream := c.Snapshots.Restore(cmd.Context())
	buf := make([]byte, restoreChunk)
	for first := true; ; first = false {
		n, readErr := f.Read(buf)
		if readErr != nil && !errors.Is(readErr, io.EOF) {
			return readErr
		}
		if n > 0 || first {
			options.Data = buf[:n]
			err := stream.Send(options)
			if errors.Is(err, io.EOF) {
				break // the agent's answer has the reason
			}
			if err != nil {
				return err
			}
		}
		if errors.Is(readErr, io.EOF) {
			break
		}
	}
	resp, err := stream.CloseAndReceive()
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return a.printRestore(resp.Msg, options.Scope, options.DryRun)
}

func (a *app) restoreAt(cmd *cobra.Command, req *varvev1.RestoreAtRequest) error {
	c, err := a.dial()
	if err != nil {
		return err
	}
	resp, err := c.Snapshots.RestoreAt(cmd.Context(), connect.NewRequest(req))
	if err != nil {
		return err
	}
	return a.printRestore(resp.Msg, req.Scope, req.DryRun)
}

func (a *app) printRestore(r *varvev1.RestoreSnapshotResponse, scope *varvev1.RestoreScope, dryRun bool) error {
	return a.print(r, func() {
		what, same := "restored", "policies and namespaces are the same as in the snapshot"
		if dryRun {
			what = "would be restored"
		}
		if scope != nil {
			same = "the objects are the same as in the snapshot"
		}
		a.printRestored(r, fmt.Sprintf("%s as at revision %d", what, r.SnapshotRevision), same)
		fmt.Fprintf(a.stderr, "vouched for by %s\n", r.Vouched)
	})
}
