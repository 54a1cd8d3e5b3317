package join

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/past"
)

// resumeDirectory continues from a copy of a voter's whole state directory. The node catches up if its cluster has a
// leader. Otherwise it starts as the voter that it was, and an epoch is due. It waits for no operator, because somebody
// may only have moved the directory to another disk.
func (n Config) resumeDirectory(ctx context.Context) error {
	if !epoch.WasCopied(n.StateDir) || !member.Votes(n.StateDir) {
		return nil
	}
	f, err := epoch.Load(n.StateDir)
	if err != nil || f.Begin != nil || f.Follow != nil {
		return err
	}
	r := &restored{Config: n}
	if r.Survivor, err = member.OpenSurvivor(n.StateDir); err != nil {
		return err
	}
	// If the history is damaged, the node asks only the voters. It reports the damage when it opens the log.
	_ = n.readLog(ctx, func(_ *past.Past, view fsm.View) error { r.view = view; return nil })
	n.OnWait("the state directory was copied, and the node asks whether its cluster still runs")
	r.others = r.Voters
	answers := r.ask(ctx)
	if voters := r.livingVoters(answers); voters != nil {
		return r.catchUp(voters)
	}
	f.Due, f.Unproved = max(f.Epoch, r.view.Recovery().Epoch)+1, len(r.Voters) == 0
	for name, a := range answers {
		if a.status.GetServerId() == r.ServerID {
			return fmt.Errorf("the state directory %s is a copy, and node %s still runs on another machine; stop its agent there", n.StateDir, name)
		}
		f.Due = max(f.Due, a.status.GetEpoch()+1)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if n.Registry != nil {
		if f, err = n.reserveEpoch(ctx, f); err != nil || f.Due == 0 {
			return err
		}
	}
	n.Logger.Warn("the state directory was copied, so the cluster begins an epoch. If you have only moved it, nothing is lost, and you need to do nothing. "+
		"If it is an older copy, later events may be lost", "epoch", f.Due, "if_older", epoch.ValidAgain(r.view))
	return f.Save(n.StateDir)
}

// reserveEpoch waits for [epoch.Reserve]. Only the orchestrator knows which numbers other logs have (ADR 71).
func (n Config) reserveEpoch(ctx context.Context, f epoch.File) (epoch.File, error) {
	credentials, err := trust.Open(filepath.Join(n.StateDir, member.CredentialsFile))
	if err != nil {
		return f, err
	}
	isOwn := func(line string) bool {
		token, err := trust.ParseToken(line)
		return err == nil && token.CheckAuthority(credentials.Authorities()) == nil
	}
	for {
		reserved, err := epoch.Reserve(ctx, n.Registry, f, isOwn)
		if err == nil {
			return reserved, nil
		}
		n.Logger.Warn("the state directory was copied, and the node waits for the number of a new epoch", "error", err)
		n.OnWait("the state directory was copied, and Kubernetes must hand out a new epoch: " + err.Error())
		if !timing.Sleep(ctx, askAgain) {
			return f, ctx.Err()
		}
	}
}
