package backup

import (
	"context"
	"log/slog"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/past"
)

// remembers is a witness of some heads.
type remembers []*witness.Head

func (remembers) Keep(*witness.Head) error { return nil }
func (r remembers) Heads() []*witness.Head { return r }

func TestAnOlderLogNeedsAnOperatorOnce(t *testing.T) {
	l, facts := testlog.Open(t)
	asked := 0
	c := Config{
		Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, StateDir: t.TempDir(), BPFRoot: t.TempDir(), Log: l,
		Past:      past.New(past.Config{Log: l, Cluster: testlog.Cluster}),
		Witnesses: map[string]cluster.Witness{"file": remembers{{Cluster: testlog.Cluster, Node: testlog.Node, Revision: 7, Chain: log.Hash{7}, SignedNS: 1}}},
		AwaitOperator: func(context.Context, error, log.Revision, log.Revision) (string, error) {
			asked++
			return "operator", nil
		},
		OnWait: func(string) {}, Logger: slog.New(slog.DiscardHandler),
	}
	confirmed, err := Check(t.Context(), c)
	if confirmed == nil || err != nil {
		t.Fatalf("%v, %v", confirmed, err)
	}
	if err := confirmed.Record(t.Context(), facts); err != nil {
		t.Fatal(err)
	}
	if confirmed, err = Check(t.Context(), c); confirmed != nil || err != nil || asked != 1 {
		t.Errorf("after the confirmation: %v, %v; asked %d times", confirmed, err, asked)
	}
}
