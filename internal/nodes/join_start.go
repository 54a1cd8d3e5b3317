//go:build linux

package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// askAgain is the pause before a node that waits decides again.
	askAgain = 2 * time.Second
	// joinAgain is the pause before it tries a refused token again.
	joinAgain = 5 * time.Second
	// takeAgain is the pause before it tries again to copy the events of another node.
	takeAgain = 30 * time.Second
)

// errDecideAgain is returned by a step that has only added evidence.
var errDecideAgain = errors.New("decide again")

// start has what the steps of one start have found out.
type start struct {
	JoinConfig
	*Stored

	answers      map[string]answer
	refused      error // why the machine could not join
	refusedAt    time.Time
	confirmed    epoch.Confirmation
	notTaken     error // why the events of another node could not be copied
	notTakenAt   time.Time
	wasNode      bool // it has waited as a node, and has not given that up
	waitedFor    error
	gone         bool   // see [BootCluster.Gone]
	lowest       uint64 // the lowest epoch that the node may begin then
	emptyArchive bool
	silence      *archive.Silence // in which the node has read the archive; nil: it has not
}

// JoinPlan returns what [Identity] would do first, and the files that it would rebuild. It writes nothing.
func JoinPlan(ctx context.Context, n JoinConfig) (d BootDecision, rebuilt []string, err error) {
	s := &start{JoinConfig: n, Stored: n.Read(ctx)}
	if s.busy {
		return BootDecision{Step: Continue, Reason: "an agent runs with this log"}, nil, nil
	}
	for _, r := range s.repairs {
		if r.file != "" && !slices.Contains(rebuilt, r.file) {
			rebuilt = append(rebuilt, r.file)
		}
	}
	s.NeedsSpace = len(rebuilt) > 0
	return DecideBoot(s.evidence(ctx)), rebuilt, s.err
}

// Identity does what [DecideBoot] says, until the node can open its log. It returns the last decision.
func Identity(ctx context.Context, n JoinConfig, stored *Stored) (id cluster.Identity, d BootDecision, err error) {
	s := &start{JoinConfig: n, Stored: stored, wasNode: n.NeedsSpace}
	for err = errDecideAgain; errors.Is(err, errDecideAgain); {
		if err := s.repair(ctx); err != nil {
			return id, d, err
		}
		if s.hasNewSettings() {
			return id, d, ErrNewSettings
		}
		e := s.evidence(ctx)
		d = DecideBoot(e)
		if err := ctx.Err(); err != nil { // then silence is no evidence
			return id, d, err
		}
		hasTwin := e.Twin != ""
		if hasTwin && s.Voter && !s.Copy && !s.Copied { // it lacks the votes and events of the other machine
			if err := epoch.MarkCopied(n.StateDir); err != nil {
				return id, d, err
			}
		}
		n.Logger.Info("how this node starts", "action", d.Step.Action(), "reason", d.Reason)
		err = s.do(ctx, d)
	}
	if err == nil {
		err = member.BeginEpoch(ctx, n.StateDir, n.Logger)
	}
	if err == nil {
		id, err = cluster.LoadIdentity(n.StateDir)
	}
	if err == nil && n.Registry != nil {
		err = n.noteOwner(ctx, s.Copy || id != stored.ID)
	}
	return id, d, err
}

// repair rebuilds lost files. It reads the directory again whenever that has changed.
func (s *start) repair(ctx context.Context) error {
	if !s.busy && listFiles(s.StateDir) != s.files {
		s.Stored = s.Read(ctx)
		if err := s.Enforce(ctx, s.Stored); err != nil {
			return err
		}
	}
	shouldRepair := s.err == nil && len(s.repairs) > 0 && !s.busy
	if !shouldRepair || unwritable(s.StateDir, s.NeedsSpace) != "" {
		return s.err
	}
	for _, r := range s.repairs {
		if r.file != "" {
			s.Logger.Warn("a file of the state directory is lost or damaged; the node rebuilds it if it can", "file", r.file)
		}
		if err := r.write(); err != nil {
			return err
		}
	}
	s.Stored = s.Read(ctx)
	s.repairs = nil
	return s.err
}

// evidence adds the settings and the answers of other machines to what is stored.
func (s *start) evidence(ctx context.Context) *BootEvidence {
	e := &BootEvidence{BootDirectory: s.BootDirectory}
	e.BootSettings = BootSettings{
		Token: s.Token != "", OwnCA: s.isOwnCA(s.Token), Reset: s.Reset, Shared: IsShared(s.Join, s.ClusterAddress),
		Create: s.has(createFile), Registry: s.Registry != nil, Invited: s.Invitation != nil,
		Confirmed: s.confirmedBy() != "", TakeLater: s.confirmed.Revision > s.head(),
		Archive: s.Archive != "" && !s.emptyArchive, OtherName: textOf(s.checkNames()),
	}
	e.BootCluster = BootCluster{
		Removed: s.Removed,
		Refused: textOf(s.refused),
		Changed: s.Change != nil,
		Gone:    s.gone || (s.Copy && s.copied.Proved),
	}
	e.Unwritable = unwritable(s.StateDir, s.NeedsSpace)
	if s.wasNode && !s.Known { // as while fsck repairs its disk
		e.Older = fmt.Sprintf("the node's files in %s have vanished; mount their disk again, or restart the agent if you have removed them",
			s.StateDir)
		e.Unwritable = e.Older
	}
	writable := e.Unwritable == ""
	if !writable || !s.Known || e.Changed || e.Removed {
		return e
	}
	e.Twin = FindTwin(ctx, s.StateDir, s.ID, s.View)
	fit := s.Unfit() == "" && !s.Copied
	if !s.Voter || s.Decided || fit {
		return e
	}
	s.OnNetwork()
	s.OnWait("the node asks whether its cluster still runs")
	s.answers = ask(ctx, s.path(s.keys), withMembers(slices.Concat(s.others, s.listed), s.View, math.MaxInt), s.View)
	e.Leader, e.Overtaken = s.livingVoters() != nil, s.overtaken(ctx)
	e.Ahead, e.Silent = s.ahead(), s.silent()
	for _, name := range slices.Sorted(maps.Keys(s.answers)) {
		switch a := s.answers[name]; {
		case a.otherCA:
			e.OtherCA = append(e.OtherCA, name)
		case a.status == nil:
			e.RemovedBy = name
		case a.status.ServerId == s.ID.ServerID:
			e.Twin = cmp.Or(e.Twin, hostOf(s.View, s.ID))
		case slices.Contains(s.Others, name):
			e.Running = append(e.Running, name)
		}
	}
	return e
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// isOwnCA reports whether a token names a CA that the node trusts.
func (s *Stored) isOwnCA(line string) bool {
	token, err := trust.ParseToken(line)
	return err == nil && s.credentials != nil && token.CheckAuthority(s.credentials.Authorities()) == nil
}

// checkNames returns an error if the settings give other names than the node has.
func (s *start) checkNames() error {
	name, node := cmp.Or(s.Cluster, s.ID.Cluster), s.Node
	if !s.Named {
		node = s.ID.Node
	}
	if !s.Known || (name == s.ID.Cluster && node == s.ID.Node) {
		return nil
	}
	return fmt.Errorf("%w: %s is of node %q in cluster %q, not of node %q in cluster %q; correct the names or choose another directory",
		cluster.ErrOtherNode, s.StateDir, s.ID.Node, s.ID.Cluster, node, name)
}

// livingVoters returns the voters from which the node can catch up, or nil.
func (s *start) livingVoters() (voters []epoch.Voter) {
	for _, a := range s.answers {
		if len(a.voters) > len(voters) {
			voters = a.voters
		}
	}
	return voters
}

// do takes one step.
func (s *start) do(ctx context.Context, d BootDecision) error {
	switch d.Step {
	case Wait, AwaitOperator:
		return s.wait(ctx, d)
	case AskOrchestrator:
		return s.askOrchestrator(ctx)
	case ReadArchive:
		return s.takeArchive(ctx)
	case DropCopy:
		return s.dropCopy()
	case TakeEvents:
		return s.takeEvents(ctx)
	case Refuse:
		if textOf(s.refused) == d.Reason {
			return s.refused
		}
		return cmp.Or(s.checkNames(), fmt.Errorf("%w: %s", component.ErrConfig, d.Reason))
	case Create:
		return s.create()
	case Join:
		return s.join(ctx)
	case Rejoin:
		return s.rejoin(ctx)
	case Enter:
		return s.enter(ctx, s.Change)
	case CatchUp:
		return s.catchUp(d.Reason)
	case EpochDue:
		return s.noteDueEpoch(ctx)
	case Recover:
		return s.recover(ctx)
	default:
		return nil
	}
}

// wait answers every call with the reason, until an operator confirms, or the decision may be another one.
func (s *start) wait(ctx context.Context, d BootDecision) error {
	why := errors.New(d.Reason)
	s.waitedFor, s.wasNode = why, s.wasNode || s.Known
	s.Logger.Error("the agent waits for its cluster or an operator", "error", why)
	prompt := epoch.Prompt{Why: why, Head: s.head()}
	if d.Step == AwaitOperator {
		prompt.Known = s.known()
	}
	if s.notTaken == nil {
		prompt.Later = log.Revision(s.ahead().Revision)
	}
	waiting, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer stop()
		s.awaitChange(waiting, d)
	})
	confirmed, err := s.AwaitOperator(waiting, prompt)
	if confirmed.By != "" || waiting.Err() != nil {
		s.confirmed, err = confirmed, errDecideAgain
	}
	stop()
	watching.Wait()
	return cmp.Or(ctx.Err(), err)
}

// head returns the last revision of the log. With 0, callers would take a waiting node for unreachable.
func (s *start) head() log.Revision { return max(s.View.Revision(), 1) }

// confirmedBy returns who has confirmed that the log continues after its last revision, or "".
func (s *start) confirmedBy() string {
	if s.confirmed.Revision != s.head() {
		return ""
	}
	return s.confirmed.By
}

// awaitChange returns when the decision may be another one. Files that somebody copies must have come to rest for that.
func (s *start) awaitChange(ctx context.Context, d BootDecision) {
	for files := s.files; ; {
		s.OnWait(d.Reason)
		if !timing.Sleep(ctx, askAgain) {
			return
		}
		before := files
		files = listFiles(s.StateDir)
		switch {
		case files != before:
		case s.refused != nil && time.Since(s.refusedAt) > joinAgain && d.Step == Wait:
			s.refused = nil
			return
		case s.notTaken != nil && time.Since(s.notTakenAt) > takeAgain:
			s.notTaken = nil
			return
		case files != s.files || s.hasNewSettings() || DecideBoot(s.evidence(ctx)) != d:
			return
		}
	}
}
