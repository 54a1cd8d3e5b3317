package member

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

var admin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}

func openGate(t *testing.T) *Admitter {
	t.Helper()
	l, err := raftlog.Open(t.Context(), raftlog.Config{
		Dir: t.TempDir(), Cluster: "test", ReserveBytes: 1, Raft: cluster.RaftConfig(cluster.Identity{Cluster: "test", Node: "n0", ServerID: "s0"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	a, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return &Admitter{Log: l, Authority: a, Cluster: "test", Node: "n0", AwaitSilence: silent(false), Logger: slog.New(slog.DiscardHandler)}
}

func silent(is bool) func(context.Context, string) (bool, error) {
	return func(context.Context, string) (bool, error) { return is, nil }
}

// token makes a token, and looks it up as if a machine had sent it.
func token(t *testing.T, g *Admitter, worker bool) *fsm.Credential {
	t.Helper()
	made, _, err := g.CreateToken(t.Context(), admin, time.Minute, worker)
	if err != nil {
		t.Fatal(err)
	}
	c, err := g.Token(made.Line())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func application(t *testing.T, node string, change ...func(*JoinRequest)) JoinRequest {
	t.Helper()
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	a := JoinRequest{Node: node, PublicKey: key.Public(), PeerAddress: "192.0.2.1:4747", Time: time.Now()}
	for _, f := range change {
		f(&a)
	}
	return a
}

func TestAVotersTokenAdmitsOneMachine(t *testing.T) {
	g := openGate(t)
	unused, winner, loser := token(t, g, false), application(t, "n1"), application(t, "n2")
	if _, err := g.Admit(t.Context(), winner, unused); err != nil {
		t.Fatal(err)
	}
	if _, err := g.Admit(t.Context(), loser, unused); !errors.Is(err, ErrAskAgain) {
		t.Errorf("a machine that has asked at the same time: %v", err)
	}
	used, _ := g.Log.View().Credential(unused.ID)
	if _, err := g.Admit(t.Context(), loser, used); err == nil || !strings.Contains(err.Error(), "node n1 has used this one") {
		t.Errorf("its next request: %v", err)
	}
	if _, err := g.Admit(t.Context(), winner, used); err != nil {
		t.Errorf("after a lost answer: %v", err)
	}
}

func TestAdmit(t *testing.T) {
	g := openGate(t)
	first := token(t, g, true)
	n1 := application(t, "n1")
	admit := func(a JoinRequest, by *fsm.Credential, why string) {
		t.Helper()
		_, err := g.Admit(t.Context(), a, by)
		if why == "" && err != nil || why != "" && (err == nil || !strings.Contains(err.Error(), why)) {
			t.Errorf("error %v, want %q", err, why)
		}
	}
	admit(n1, first, "")
	before := g.Log.View().Revision()
	admit(n1, first, "") // again, after a lost answer
	if now := g.Log.View().Revision(); now != before {
		t.Errorf("a machine that asked twice has joined twice: revision %d, then %d", before, now)
	}

	admit(application(t, "n1"), first, "another machine, at 192.0.2.1:4747, is node")
	admit(application(t, "n2", func(a *JoinRequest) { a.Time = a.Time.Add(-time.Hour) }), first, "the clock of this machine is 1h0m0s off (behind)")
	admit(application(t, "n2", func(a *JoinRequest) { a.Cluster = "prod" }), first, `this cluster is "test", not "prod"`)
	admit(application(t, "n2", func(a *JoinRequest) { a.PeerAddress, a.Ranges = "192.0.2.2:4747", []string{"10.244.0.128/25"} }), first, "overlaps 10.244.0.0/24 of node n1")

	// A removed node cannot come back with its old token.
	if err := g.append(t.Context(), admin, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n1"}}}); err != nil {
		t.Fatal(err)
	}
	admit(n1, first, "was removed after this token was made")
	admit(application(t, "n1"), token(t, g, false), "")

	// A machine that has lost its disk can, after the old one has been silent.
	later := token(t, g, true)
	admit(application(t, "n1"), later, "another machine")
	g.AwaitSilence = silent(true)
	admit(application(t, "n1"), first, "another machine")
	admit(application(t, "n1"), later, "")
	if n, _ := g.Log.View().Node("n1"); !n.Worker {
		t.Error("a token for workers made a voter")
	}
}

func TestTokens(t *testing.T) {
	g := openGate(t)
	made, _, err := g.CreateToken(t.Context(), admin, 0, false)
	if err != nil {
		t.Fatal(err)
	}
	other := openGate(t).Authority.NewToken()
	short, _, err := g.CreateToken(t.Context(), admin, time.Nanosecond, false)
	if err == nil {
		t.Errorf("%v was made, which has expired already", short)
	}
	for _, line := range []string{"", made.Line()[1:], other.Line(), short.Line()} {
		if _, err := g.Token(line); err == nil {
			t.Errorf("token %q lets in", line)
		}
	}
	if _, err := g.Token(made.Line()); err != nil {
		t.Error(err)
	}
	revoked := &eventpb.CredentialRevoked{Id: made.ID}
	if err := g.append(t.Context(), admin, &eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: revoked}}); err != nil {
		t.Error(err)
	}
	if _, err := g.Token(made.Line()); err == nil {
		t.Error("a token that was revoked lets in")
	}
}
