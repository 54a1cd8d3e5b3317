package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/backup"
	"github.com/varve-net/varve/agent/internal/heal"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/past"
)

// askAgain is the pause before a copy that waits asks its cluster again.
const askAgain = 2 * time.Second

// restored is a node whose state directory is a copy (ADR 93).
type restored struct {
	Config
	*member.Survivor
	copied *epoch.Copy
	view   fsm.View
	// missing has the revisions that the kernel or a witness remembers, and the copy lacks.
	missing backup.Missing
	// others are the nodes that may lead the cluster without this one.
	others []member.Peer
	// refused is why the cluster has not accepted the machine's token.
	refused error
}

// resume continues from a copy, if the state directory is one, and returns the node's identity. The node catches up if
// its cluster has a leader. Otherwise it begins an epoch, when it is known that the other voters are gone.
func (n Config) resume(ctx context.Context, own cluster.Identity) (_ cluster.Identity, isCopy bool, err error) {
	r, err := n.openCopy(ctx, own)
	if r == nil {
		return own, false, err
	}
	switch {
	case r.copied.Proved:
		err = r.begin(ctx, "", nil)
	case n.Registry != nil:
		own, err = r.askOrchestrator(ctx)
		return own, true, err
	case n.Token != "" && (r.NeedsNewAuthority() || n.Reset || len(withOtherCA(r.ask(ctx))) > 0):
		if own, err = r.rejoin(ctx); r.refused == nil {
			return own, true, err
		}
		fallthrough
	default:
		err = r.decide(ctx)
	}
	return r.Identity, true, err
}

// openCopy returns nil if the state directory is no copy.
func (n Config) openCopy(ctx context.Context, own cluster.Identity) (*restored, error) {
	copied, err := epoch.LoadCopy(n.StateDir)
	if copied == nil {
		return nil, err
	}
	f, err := epoch.Load(n.StateDir)
	if err != nil || f.Begin != nil || f.Follow != nil { // the node has decided already
		return nil, err
	}
	if _, err := cluster.LoadOrCreateIdentity(n.StateDir, cmp.Or(n.Cluster, own.Cluster), n.Node); err != nil {
		return nil, err // it explains which name differs
	}
	r := &restored{Config: n, copied: copied}
	err = n.readLog(ctx, func(p *past.Past, view fsm.View) (err error) {
		r.view = view
		r.missing, err = n.FindMissing(ctx, own, p, view)
		return err
	})
	if err != nil {
		return nil, err
	}
	if head := r.view.Revision(); head == 0 || copied.Revision != 0 && head > copied.Revision || !member.Votes(n.StateDir) {
		return nil, epoch.EndCopy(n.StateDir) // a release has continued it, or the node follows its voters anyway
	}
	copied.Revision, copied.Epoch = r.view.Revision(), max(copied.Epoch, f.Epoch+1, r.view.Recovery().Epoch+1)
	if err := copied.Unpack(n.StateDir); err != nil {
		return nil, err
	}
	// A follower has an id of its own, and the log refuses a node's name to every other id.
	if self, ok := r.view.Node(own.Node); ok && !self.Left && self.ServerID != "" && self.ServerID != own.ServerID && !copied.Archive {
		own.ServerID = self.ServerID
		if err := cluster.WriteIdentity(n.StateDir, own); err != nil {
			return nil, err
		}
	}
	if r.Survivor, err = member.OpenSurvivor(n.StateDir); err != nil {
		return nil, err
	}
	r.others = r.Voters
	for _, v := range copied.OtherVoters(r.view, own.Node) {
		if !slices.ContainsFunc(r.others, func(p member.Peer) bool { return p.ID == v.ID }) {
			r.others = append(r.others, member.Peer{ID: v.ID, Name: v.Name, Address: v.Address})
		}
	}
	return r, nil
}

// readLog calls read with the history and the last state of a stopped node. It does not call it for an empty log.
func (n Config) readLog(ctx context.Context, read func(*past.Past, fsm.View) error) error {
	a, err := past.OpenArchive(ctx, n.StateDir, n.Logger)
	if err != nil && isEmpty(filepath.Join(n.StateDir, "log", "history"), n.Logger) {
		return nil
	}
	if err != nil {
		return err
	}
	head, _ := a.History.Last()
	view, err := a.ViewOnce(ctx, head)
	if err == nil {
		err = read(a.Past, view)
	}
	return errors.Join(err, a.History.Close())
}

func isEmpty(dir string, logger *slog.Logger) bool {
	h, err := history.OpenReadOnly(dir, logger)
	if err != nil {
		return false
	}
	defer h.Close()
	last, _ := h.Last()
	return last == 0
}

// rejoin uses the machine's token. The node keeps its place in the cluster and its containers, unless it was told to
// reset. If the cluster does not accept it, refused says why.
func (r *restored) rejoin(ctx context.Context) (id cluster.Identity, err error) {
	r.OnWait("the state directory is a copy, and the node asks its cluster for a new certificate")
	self, known := r.view.Node(r.Identity.Node)
	if r.Reset || !known || self.Left || self.ServerID == "" {
		id, r.refused = r.join(ctx, r.Identity)
		return id, nil
	}
	request := r.Request()
	request.ServerID, request.Revision, request.Chain = self.ServerID, r.view.Revision(), r.view.Chain()
	var joined *member.Joined
	if joined, r.refused = member.Join(ctx, r.Join, request); r.refused != nil {
		return id, nil
	}
	switch {
	case !joined.Kept: // the leader has an older version, and has replaced the node
		err = r.giveUp(ctx, r.Identity, func() error { return nil })
	case joined.Diverged:
		err = r.setDivergedLogAside(heal.SaveEndpoints(r.view, self.Name))
	}
	if err == nil { // the copy's CA may be retired; a node that gets a vote also gets the current one
		err = os.RemoveAll(filepath.Join(r.Config.StateDir, member.AuthorityFile))
	}
	if err == nil {
		err = joined.Save(r.Config.StateDir)
	}
	if err != nil {
		return id, err
	}
	r.Logger.Warn("the state directory is a copy, and its cluster has accepted the token; the node catches up", "revision", r.view.Revision())
	return joined.Identity, epoch.EndCopyAndFollow(r.Config.StateDir)
}

// askOrchestrator waits until the orchestrator names a cluster to join, or proves that no machine has the log.
func (r *restored) askOrchestrator(ctx context.Context) (cluster.Identity, error) {
	c := r.awaitChange(ctx)
	if c == nil {
		return r.Identity, ctx.Err()
	}
	if c.Joined != nil {
		return r.enter(ctx, r.Identity, c)
	}
	r.copied.Proved, r.copied.Epoch = true, max(r.copied.Epoch, c.Epoch)
	if err := r.copied.Save(r.Config.StateDir); err != nil {
		return r.Identity, err
	}
	return r.Identity, r.begin(ctx, "", nil)
}

// decide waits until the node can catch up, or may lead alone.
func (r *restored) decide(ctx context.Context) error {
	r.OnWait("the state directory is a copy, and the node asks whether its cluster still runs")
	answers := r.ask(ctx)
	for ctx.Err() == nil {
		if voters := r.livingVoters(answers); voters != nil {
			return r.catchUp(voters)
		}
		if r.overtaken(ctx) {
			return errReadAgain
		}
		why, final := r.obstacle(answers)
		if why == "" {
			return r.begin(ctx, "", answers)
		}
		by, next, err := r.await(ctx, why, final, answers)
		if err != nil {
			return err
		}
		if c, err := epoch.LoadCopy(r.Config.StateDir); c == nil {
			return err // `varve cluster recover` has continued it meanwhile
		}
		if by != "" {
			return r.begin(ctx, by, answers)
		}
		answers = next
	}
	return ctx.Err()
}

func (r *restored) ask(ctx context.Context) map[string]answer {
	return ask(ctx, r.Config.StateDir, r.others, r.view)
}

// catchUp stores that the node follows these voters, which [member.BeginEpoch] then arranges.
func (r *restored) catchUp(voters []epoch.Voter) error {
	r.Logger.Warn("the state directory is a copy, and its cluster still runs; the node catches up, and nothing is lost. "+
		"Stop no other voter until `varve cluster status` shows all votes again", "revision", r.view.Revision())
	f, err := epoch.Load(r.Config.StateDir)
	if err != nil {
		return err
	}
	return epoch.File{Epoch: max(f.Epoch, r.view.Recovery().Epoch), Follow: voters}.Save(r.Config.StateDir)
}

// livingVoters returns the voters from which the node can catch up, or nil.
func (r *restored) livingVoters(answers map[string]answer) (voters []epoch.Voter) {
	for _, a := range answers {
		if a.status.GetServerId() == r.ServerID {
			return nil
		}
		if len(a.voters) > len(voters) {
			voters = a.voters
		}
	}
	return voters
}

// obstacle says why the node may not lead alone, and what to do; "" if it may. final says that no operator can overrule it.
func (r *restored) obstacle(answers map[string]answer) (why string, final bool) {
	var running []string
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		switch s := answers[name].status; {
		case answers[name].otherCA:
		case s == nil:
			return fmt.Sprintf("node %s says that the cluster has removed this node. To join it again, "+
				"start the agent with --reset and the line that `varve token create` prints on one of its nodes", name), true
		case s.ServerId == r.ServerID:
			return fmt.Sprintf("node %s still runs on another machine. Stop its agent there, or this one", name), true
		case slices.ContainsFunc(r.others, func(p member.Peer) bool { return p.Name == name }):
			running = append(running, name)
		}
	}
	var reasons []string
	if len(r.missing.Reasons) > 0 {
		reasons = append(reasons, "it is not the newest of this node: "+strings.Join(r.missing.Reasons, "; "))
	}
	if names := withOtherCA(answers); len(names) > 0 {
		reasons = append(reasons, fmt.Sprintf("these nodes run with another CA than the copy has: %s. If their cluster has rotated its CA, start the agent with the line that "+
			"`varve token create` prints there; the node then catches up, and keeps its containers", strings.Join(names, ", ")))
	} else if len(r.others) > 0 {
		var names []string
		for _, p := range r.others {
			names = append(names, p.Name)
		}
		slices.Sort(names)
		way := "If the cluster still runs, this node catches up as soon as it has a leader"
		if r.NeedsNewAuthority() {
			way = "The copy has no keys to ask them. If the cluster still runs, start the agent with the line that `varve token create` prints on one of its nodes; " +
				"the node then catches up, and keeps its containers"
		}
		reasons = append(reasons, fmt.Sprintf("its cluster may continue with other voters: %s. %s", strings.Join(names, ", "), way))
	}
	if r.refused != nil {
		reasons = append(reasons, "The node could not join with its token: "+r.refused.Error())
	}
	if len(reasons) == 0 {
		return "", false
	}
	if len(running) > 0 {
		reasons = append(reasons, "These voters run without a leader, and `varve cluster recover` on one of them would lose less: "+strings.Join(running, ", "))
	}
	if who := r.consequence(); who != "" {
		reasons = append(reasons, "If this node continues alone, "+who)
	}
	return fmt.Sprintf("%s. What the kernel enforces stays in force. If no other voter is left, confirm that on one node only: varve log confirm-backup %d",
		strings.Join(reasons, ". "), r.view.Revision()), false
}

// consequence says whose access changes if the node continues alone; "" if nobody's does.
func (r *restored) consequence() string {
	if !r.NeedsNewAuthority() {
		return epoch.ValidAgain(r.view)
	}
	return epoch.LockedOut(r.view, r.Identity.Node)
}

// await answers every call with why. It returns the operator who has confirmed the copy, or else other answers of the
// cluster that change what the node has to do.
func (r *restored) await(ctx context.Context, why string, final bool, answers map[string]answer) (by string, next map[string]answer, err error) {
	head := r.view.Revision()
	reason := fmt.Errorf("the state directory %s is a copy that ends at revision %d, and the node waits: %s", r.Config.StateDir, head, why)
	r.Logger.Error("the agent waits for its cluster or an operator", "error", reason)
	r.OnWait("the state directory is a copy; the node waits for its cluster, or for `varve log confirm-backup`")
	waiting, stop := context.WithCancel(ctx)
	changed := false
	var asking sync.WaitGroup
	asking.Go(func() {
		defer stop()
		for !changed && timing.Sleep(waiting, askAgain) {
			next = r.ask(waiting)
			now, _ := r.obstacle(next)
			copied, _ := epoch.LoadCopy(r.Config.StateDir) // decide returns the error
			changed = waiting.Err() == nil && (now != why || copied == nil || r.livingVoters(next) != nil || r.overtaken(waiting))
		}
	})
	known := r.known(answers)
	if final {
		known = 0
	}
	by, err = r.AwaitOperator(waiting, reason, head, known)
	stop()
	asking.Wait()
	if by != "" || changed {
		err = nil
	}
	return by, next, err
}

// known returns the newest revision that has existed, as far as anybody knows.
func (r *restored) known(answers map[string]answer) log.Revision {
	known := max(r.view.Revision(), r.copied.Known, r.missing.Newest)
	for _, a := range answers {
		known = max(known, log.Revision(a.status.GetRevision()))
	}
	return known
}

// begin stores that the node begins an epoch, which [member.BeginEpoch] then does. by is the operator who has said that
// the other voters are gone, if any.
func (r *restored) begin(ctx context.Context, by string, answers map[string]answer) error {
	proved, err := r.claim(ctx)
	if err != nil {
		return err
	}
	gone := by != "" || r.copied.Proved || r.copied.Archive
	f := epoch.File{Epoch: r.copied.Epoch, Survives: true, KeepsCA: true, Unproved: !proved, Begin: &epoch.Recovery{
		Reason: "it continues from a copy of the log", Known: r.known(answers), By: by, Witnesses: r.missing.Witnesses,
		Alone: r.copied.Proved || gone && r.NeedsNewAuthority(),
	}}
	if r.copied.Archive {
		f.Begin.Reason = "no machine with the log was left, and it continues from the archive"
	}
	for _, a := range answers {
		f.Epoch = max(f.Epoch, a.status.GetEpoch()+1)
	}
	for _, p := range r.others {
		f.Begin.Lost = append(f.Begin.Lost, p.ID)
	}
	switch who := r.consequence(); {
	case who == "":
	case !r.NeedsNewAuthority():
		r.Logger.Warn("the copy has keys, so the cluster keeps its CA", "consequence", who)
	case !r.Orchestrated:
		r.Logger.Warn("the copy has no keys, so the cluster gets a new CA", "consequence", who)
	}
	return f.Save(r.Config.StateDir)
}
