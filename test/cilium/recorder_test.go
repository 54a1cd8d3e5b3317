//go:build linux

package cilium

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// recording is the log that a recorder has made of some objects.
type recording struct {
	view   fsm.View
	tables verdict.TablesOf
	reader *states.Reader
}

// record runs a recorder until its log has all objects, and the notes about them. The log has all corrections, and
// the setting policy-cidr-match-mode=cilium. then may append further events.
func record(t *testing.T, objects []object, then ...func(*memlog.Log)) *recording {
	t.Helper()
	server, kubeconfig := newAPIServer(t)
	server.objects = objects
	l := memlog.New(t, policy.DefaultName)
	joined := &eventpb.NodeJoined{Name: recorded.Node, Corrections: l.View().MissingCorrections(), Vocabulary: upgrade.Vocabulary()}
	l.Node(recorded.Node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
	l.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{CidrsAsInCilium: true}}})
	synctest.Test(t, func(t *testing.T) {
		source, err := kubernetes.NewRecorder(kubeconfig, "", false, slog.New(slog.DiscardHandler))
		must(t, err)
		source.Use(hostOf(t, l))

		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() { source.Record(ctx, orchestrator.RecordConfig{Log: l, Cluster: policy.DefaultName}) })
		time.Sleep(5 * time.Second) // of the test's clock
		_, err = source.Seen()
		must(t, err)
		stop()
		running.Wait()
		for _, change := range then {
			change(l)
		}
	})
	history := past.New(past.Config{Log: l, Cluster: policy.DefaultName})
	view := l.View()
	return &recording{view, verdict.Remembered(verdict.Projected(view)), &states.Reader{Node: recorded.Node, Log: l, Past: history}}
}

// withTunnels gives the nodes the tunnel addresses that agents announce, by which a pod keeps its identity at other nodes.
func withTunnels(l *memlog.Log) {
	for n := range l.View().Nodes() {
		joined := n.Event()
		joined.TunnelAddresses = joined.Addresses
		l.Node(n.Name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
	}
}

// hostOf gives a recorder the notes of a log, and leaves the settings as they are.
func hostOf(t *testing.T, l *memlog.Log) orchestrator.Host {
	note := func(ctx context.Context, at log.Revision) (text string) {
		read := func(r log.Record) error {
			e, err := log.Unmarshal(r.Event)
			text = e.GetNote().GetJson()
			return err
		}
		if at > 0 {
			must(t, l.Read(context.WithoutCancel(ctx), at, at, read))
		}
		return text
	}
	return orchestrator.Host{Note: note, Configure: func(context.Context, bool) func() { return func() {} }}
}

// answer returns what the policies mean for a probe.
func (r *recording) answer(t *testing.T, p probe) *verdict.Answer {
	from, err := verdict.ParseParty(r.view, p.From)
	must(t, err)
	q := verdict.Question{From: from, To: verdict.PartyAt(r.view, p.To), Protocol: p.Protocol, Port: p.Port}
	a, err := verdict.Reach(r.view, r.tables, q)
	must(t, err)
	return a
}

// outcome returns what the recorder tells a user about an answer.
func (r *recording) outcome(t *testing.T, a *verdict.Answer) string {
	return r.reader.Judge(t.Context(), r.view, a, time.Now().UnixNano(), true).Outcome
}
