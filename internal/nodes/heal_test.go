package nodes

import (
	"bufio"
	"context"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
)

const proof = "the-token-of-a-new-voter"

// registry has two machines on the control plane: "old" with a log, and "new".
type registry struct {
	record   epoch.Record
	machines map[string]*epoch.Machine
}

func (r registry) Read(context.Context) (epoch.Record, error) { return r.record, nil }
func (registry) Swap(context.Context, epoch.Record) error     { return epoch.ErrConflict }
func (registry) Owner(context.Context) (epoch.Owner, error)   { return epoch.Owner{}, nil }
func (registry) Proof() (string, error)                       { return proof, nil }

func (r registry) Machine(_ context.Context, name string) (*epoch.Machine, error) {
	return r.machines[name], nil
}

func (r registry) Machines(context.Context, bool) iter.Seq2[*epoch.Machine, error] {
	return func(yield func(*epoch.Machine, error) bool) { yield(r.machines["old"], nil) }
}

func (registry) Resign(context.Context) error { return nil }

func (r registry) SetMark(_ context.Context, m epoch.Mark) error {
	r.machines["new"].Mark = &m
	return nil
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// listen starts a node of the CA's cluster that answers no request to join. It calls got with each of them.
func listen(t *testing.T, ca *trust.Authority, id string, got func(body string)) string {
	t.Helper()
	key := must(trust.NewKey())
	credentials := must(trust.Parse(must(key.Bundle(must(ca.Issue(key.Public(), id, []string{"127.0.0.1"}, time.Hour)), ca.Certificate()))))
	p := must(port.Listen(t.Context(), port.Config{Address: "127.0.0.1:0", Credentials: credentials, Logger: slog.New(slog.DiscardHandler)}))
	t.Cleanup(func() { _ = p.Close() })
	joins := p.Listener(port.Join)
	go func() {
		for c, err := joins.Accept(); err == nil; c, err = joins.Accept() {
			if r, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
				got(string(must(io.ReadAll(r.Body))))
			}
			_ = c.Close()
		}
	}()
	return p.Addr().String()
}

// A worker has written its own address into the record, before that of the voter.
func TestOnlyAVoterGetsTheProof(t *testing.T) {
	t.Parallel()
	ca, voter := must(trust.NewAuthority()), trust.NewID()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	asked := make(chan string, 1)
	token := ca.NewToken()
	h := &Healer{
		Registry: registry{
			record: epoch.Record{Token: token.Line(), Version: "1", Voters: []epoch.Voter{
				{Name: "old", ID: voter, Address: listen(t, ca, trust.NewID(), func(body string) { t.Errorf("the worker got %q", body) })},
				{Name: "old", ID: voter, Address: listen(t, ca, voter, func(body string) { asked <- body; stop() })},
			}},
			machines: map[string]*epoch.Machine{
				"old": {Name: "old", ControlPlane: true, Mark: &epoch.Mark{ID: voter, Authority: token.Pin()}},
				"new": {Name: "new", ControlPlane: true},
			},
		},
		Node: "new", OnWait: func(s string) { t.Log(s) }, Logger: slog.New(slog.DiscardHandler),
		Self:    func() (epoch.Self, int, bool) { return epoch.Self{MayVote: true}, 0, true },
		Request: func() member.JoinRequest { return member.JoinRequest{Node: "new", PeerAddress: ":4747"} },
	}
	h.Run(ctx)
	if len(asked) == 0 || !strings.Contains(<-asked, proof) {
		t.Error("the voter has not got the proof")
	}
}
