package member

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/witness"
)

// fakeLeader counts reports. It answers each with three voters, and renews the node's certificate on request.
type fakeLeader struct {
	ca      *trust.Authority
	node    string
	reports atomic.Int64
}

func (l *fakeLeader) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	connect.NewUnaryHandlerSimple(r.URL.Path, l.report).ServeHTTP(w, r)
	return w.Result(), nil
}

func (l *fakeLeader) report(_ context.Context, r *varvev1.ReportRequest) (_ *varvev1.ReportResponse, err error) {
	l.reports.Add(1)
	answer := &varvev1.ReportResponse{
		Leader: "a", Peers: []*varvev1.Peer{{Id: "a"}, {Id: "b"}, {Id: l.node}}, Vote: r.Voter, TimeUnixNs: time.Now().UnixNano(),
	}
	if r.PublicKey != nil {
		answer.Certificate, err = l.ca.Issue(r.PublicKey, l.node, nil, certificateLife)
	}
	return answer, err
}

// newReporter returns the Reporter of a node that knows no voters yet, and whose certificate needs renewal.
func newReporter(t *testing.T) (*Reporter, *fakeLeader) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	gate, dir := openGate(t), t.TempDir()
	leader := &fakeLeader{ca: gate.Authority, node: trust.NewID()}
	key, err := trust.NewKey()
	must(err)
	certificate, err := leader.ca.Issue(key.Public(), leader.node, nil, time.Hour)
	must(err)
	bundle, err := key.Bundle(certificate, leader.ca.Certificate())
	must(err)
	must(trust.Save(filepath.Join(dir, CredentialsFile), bundle))
	return &Reporter{
		Peers:    &Peers{self: leader.node, leader: "a", path: filepath.Join(dir, VotersFile), calls: http.Client{Transport: leader}},
		Admitter: gate,
		Clock:    new(Clock),
		Heads:    &Heads{Newest: func() *witness.Head { return nil }},
		StateDir: dir,
		Timers:   Timers{ReportEvery: 10 * time.Millisecond},
		Logger:   gate.Logger,
	}, leader
}

// Only a node's reports tell the leader that its disk hangs. A held lock stands for a write that hangs.
func TestReportsDoNotWaitForTheDisk(t *testing.T) {
	for file, lock := range map[string]func(*Reporter) *sync.Mutex{
		VotersFile:      func(d *Reporter) *sync.Mutex { return &d.Peers.saving },
		CredentialsFile: func(d *Reporter) *sync.Mutex { return &d.Admitter.files },
	} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			d, leader := newReporter(t)
			lock(d).Lock()
			thaw := sync.OnceFunc(lock(d).Unlock)
			defer thaw()
			var running sync.WaitGroup
			running.Go(func() { d.Run(t.Context(), func() Report { return Report{Voter: true} }) })
			t.Cleanup(running.Wait)

			testwait.True(t, "reports while the disk hangs", func() bool { return leader.reports.Load() >= 3 })
			thaw()
			testwait.True(t, "the voters and the new certificate on the disk", func() bool {
				voters, _ := ReadVoters(d.StateDir)
				key, err := d.renewalKey()
				return len(voters) == 3 && key == nil && err == nil
			})
		})
	}
}
