package member

import (
	"bytes"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyTheSameLineGivesTheSameKey(t *testing.T) {
	t.Parallel()
	authority, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	dir, line := t.TempDir(), authority.NewToken()
	public := func(a JoinRequest, token trust.Token) []byte {
		key, err := joinKey(a, token)
		if err != nil {
			t.Fatal(err)
		}
		return key.Public()
	}
	first := public(JoinRequest{Node: "n1", StateDir: dir}, line)
	for what, other := range map[string][]byte{
		"name":    public(JoinRequest{Node: "n2", StateDir: dir}, line),
		"token":   public(JoinRequest{Node: "n1", StateDir: dir}, authority.NewToken()),
		"machine": public(JoinRequest{Node: "n1", StateDir: t.TempDir()}, line),
	} {
		if bytes.Equal(first, other) {
			t.Errorf("another %s has the same key", what)
		}
	}
	if !bytes.Equal(first, public(JoinRequest{Node: "n1", StateDir: dir}, line)) {
		t.Error("the same line gives another key")
	}
}

// To take the name of a lost machine needs two events. The second one may fail.
func TestAReplacementGoesOnAfterItsFirstEvent(t *testing.T) {
	t.Parallel()
	g := openGate(t)
	records, ok := g.Log.(past.Log)
	if !ok {
		t.Fatal("the log has no records")
	}
	g.AwaitSilence, g.Record = silent(true), past.New(past.Config{Log: records, Cluster: g.Cluster, Logger: g.Logger}).Record
	if _, err := g.Admit(t.Context(), application(t, "n1"), token(t, g, false)); err != nil {
		t.Fatal(err)
	}
	line, machine := token(t, g, true), application(t, "n1")
	refused := func(a JoinRequest) {
		t.Helper()
		before := g.Log.View().Revision()
		if _, err := g.Admit(t.Context(), a, line); err == nil || !strings.Contains(err.Error(), "was removed after this token was made") {
			t.Errorf("error %v, want one about the removal", err)
		}
		if now := g.Log.View().Revision(); now != before {
			t.Errorf("a refusal was recorded at revision %d", now)
		}
	}
	broken := machine
	broken.Ranges = []string{"no range"}
	if _, err := g.Admit(t.Context(), broken, line); err == nil {
		t.Fatal("a machine with a bad range has joined")
	}
	refused(application(t, "n1"))
	if _, err := g.Admit(t.Context(), machine, line); err != nil {
		t.Fatal(err)
	}
	err := g.append(t.Context(), admin, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n1"}}})
	if err != nil {
		t.Fatal(err)
	}
	refused(machine)
}
