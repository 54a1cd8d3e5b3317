package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/guard"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	lookPause = time.Second
	// flowDelay is how long a failed connection may take to show in the flow record.
	flowDelay = 4 * time.Second
)

// watchedStreams are those that a write to Kubernetes can change.
var watchedStreams = []string{"policy", "service", "backends", "namespace", "endpoint", "node", "edge", "export", "assertion"}

// watch is the guard of one command.
type watch struct {
	*undoing
	proxy *writeProxy
	// clockAhead is how far the log's clock is ahead of this machine's.
	clockAhead time.Duration
	startNS    int64 // by the log's clock
	// records are those since the start, and next is the revision after them.
	records []*varvev1.Record
	next    uint64
}

// newWatch fails if the guard could not work, so that the command does not run without it.
func newWatch(ctx context.Context, u *undoing) (*watch, error) {
	head, err := u.client.Log.Head(ctx, connect.NewRequest(new(varvev1.HeadRequest)))
	if err != nil {
		return nil, err
	}
	api, err := u.conn.KubeAPI()
	if err != nil {
		return nil, err
	}
	ahead := time.Until(time.Unix(0, head.Msg.SignedUnixNs))
	return &watch{
		undoing:    u,
		proxy:      newWriteProxy(api),
		clockAhead: ahead,
		startNS:    head.Msg.SignedUnixNs,
		next:       head.Msg.Revision + 1,
	}, nil
}

// run runs the command, and watches until length after its end.
func (w *watch) run(cmd *cobra.Command, args []string, length time.Duration) error {
	ctx := cmd.Context()
	kubeconfig, release, err := w.proxy.listen()
	if err != nil {
		return err
	}
	command, err := startChild(cmd, w.out, args, kubeconfig, release)
	if err != nil {
		return err
	}
	defer command.stop()
	var deadline time.Time // zero while the command runs
	for running := command.ended; ; {
		select {
		case <-ctx.Done():
			return errors.New("interrupted, so nothing watches the changes any more; `varve audit outages` shows what they have broken")
		case <-running:
			if len(w.proxy.written()) == 0 {
				return w.endWithoutWrites(command.err)
			}
			running, deadline = nil, time.Now().Add(length+flowDelay)
			fmt.Fprintf(w.out.Stderr, "watching until %s; keep this running\n", report.Clock(w.out)(deadline.UnixNano()))
		case <-time.After(lookPause):
		}
		isLast := !deadline.IsZero() && time.Now().After(deadline)
		harm := w.look(ctx)
		if len(harm.Outages) > 0 {
			command.stop()
			return w.takeBack(ctx, harm)
		}
		if isLast {
			return w.confirm(harm, command.err)
		}
	}
}

func (w *watch) endWithoutWrites(failed error) error {
	if failed != nil {
		return failed
	}
	if !w.proxy.wasUsed.Load() {
		const why = "the command has not used the kubeconfig in $KUBECONFIG, so its changes are not watched"
		w.report.Add(finding.Gap{Kind: finding.NotChecked, Detail: why})
		return w.end()
	}
	fmt.Fprintln(w.out.Stderr, "nothing has changed, so nothing is watched")
	return nil
}

// look returns what the command has broken until now. If the agent does not answer, that is a gap; a later look may succeed.
func (w *watch) look(ctx context.Context) (harm guard.Harm) {
	err := w.readRecords(ctx)
	if err == nil && len(w.proxy.written()) > 0 {
		harm, err = w.examine(ctx)
	}
	if err != nil {
		why, _ := exit.Explain(ctx, err) // the gap decides the exit code
		harm.Gaps = append(harm.Gaps, finding.Gap{Kind: finding.NotChecked, Detail: why})
	}
	return harm
}

// examine adds a gap for each new outage that may follow from the command, though its cause is no change of the command.
func (w *watch) examine(ctx context.Context) (guard.Harm, error) {
	var revisions []log.Revision
	for _, r := range w.ownRecords() {
		revisions = append(revisions, log.Revision(r.Revision))
	}
	var outages []*varvev1.Outage
	list := func(ctx context.Context, req *connect.Request[varvev1.ListOutagesRequest]) (*outagesResponse, error) {
		resp, err := w.client.Outages.List(ctx, req)
		if err == nil {
			outages = resp.Msg.Outages
		}
		return resp, err
	}
	harm, err := guard.Examine(ctx, list, revisions, w.startNS)
	writes := w.proxy.written()
	for _, o := range outages {
		if o.Open && slices.ContainsFunc(writes, func(x write) bool { return x.mayHaveEndedPodsOf(o) }) {
			harm.Gaps = append(harm.Gaps, finding.Gap{Kind: finding.CauseUntried, Detail: o.Command})
		}
	}
	return harm, err
}

func (w *watch) readRecords(ctx context.Context) error {
	req := &varvev1.ReadRequest{Since: fmt.Sprint(w.next - 1), Filter: &varvev1.Filter{StreamPrefixes: watchedStreams}}
	stream, err := w.client.Log.Read(ctx, connect.NewRequest(req))
	if err != nil {
		return err
	}
	return calls.Receive(ctx, stream, false, func(r *varvev1.Record) error {
		w.next = r.Revision + 1
		if r.Outcome == varvev1.Outcome_OUTCOME_APPLIED {
			w.records = append(w.records, r)
		}
		return nil
	})
}

// ownRecords returns the records that the command has caused.
func (w *watch) ownRecords() []*varvev1.Record {
	writes := w.proxy.written()
	return slices.DeleteFunc(slices.Clone(w.records), func(r *varvev1.Record) bool {
		return !slices.ContainsFunc(writes, func(x write) bool { return x.hasCaused(r, w.clockAhead) })
	})
}

// confirm ends a guard that has seen no harm.
func (w *watch) confirm(harm guard.Harm, failed error) error {
	w.report.Gaps = harm.Gaps
	if len(harm.Gaps) == 0 {
		fmt.Fprintln(w.out.Stderr, "confirmed: no connection has failed because of the changes")
	}
	ended := w.end()
	if failed != nil {
		return failed
	}
	return ended
}

// takeBack undoes all changes of the command. If that is refused, it undoes those that have done the harm.
func (w *watch) takeBack(ctx context.Context, harm guard.Harm) error {
	isCause := map[uint64]bool{}
	for _, o := range harm.Outages {
		report.Write(w.out, w.out.Stdout, finding.NewReport(finding.Without(finding.Decode(o.Findings...), finding.Remedy)...))
		isCause[o.Cause.GetRevision()] = true
		for _, e := range o.Why.GetDiagnosis().GetCauses() {
			isCause[e.Revision] = true
		}
	}
	if err := w.readRecords(ctx); err != nil {
		return err
	}
	var all, causes varvev1.PlanUndoRequest
	for _, r := range w.ownRecords() {
		if isCause[r.Revision] {
			causes.Revisions = append(causes.Revisions, r.Revision)
		}
		// Most new pods are as the ones before them.
		if isCause[r.Revision] || !strings.HasPrefix(r.Event.GetStream(), "endpoint/") {
			all.Revisions = append(all.Revisions, r.Revision)
		}
	}
	err := w.prepare(ctx, &all)
	if err != nil && len(causes.Revisions) < len(all.Revisions) {
		why, _ := exit.Explain(ctx, err) // the outage decides the exit code
		w.report.Add(finding.Gap{Kind: finding.NotUndone, Subject: "The harmless part of the change", Detail: why})
		err = w.prepare(ctx, &causes)
	}
	if err == nil {
		w.showPlan(w.out.Stdout)
		err = w.carryOut(ctx, defaultTimeout)
	}
	if err != nil {
		why, _ := exit.Explain(ctx, err) // the outage decides the exit code
		return exit.Nof("the changes have broken connections, and their undo has not succeeded: %s", why)
	}
	w.report.Broken = true
	return w.end()
}
