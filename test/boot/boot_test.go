// Package boot tests that a machine enforces what it has stored, whatever a power loss or its disk has done to it.
package boot

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// role describes the node that boots, and its cluster.
type role struct {
	name            string
	voters, workers int
	subject         int // index of the node that boots; the voters come first
}

var (
	onlyVoter  = role{name: "only-voter", voters: 1, workers: 1}
	oneOfThree = role{name: "one-of-three", voters: 3, subject: 2}
	worker     = role{name: "worker", voters: 1, workers: 1, subject: 1}
)

// lastingLoss reports whether a node cannot get a file back, so that `varve status` must name it.
func lastingLoss(r role, f file) bool {
	switch r {
	case worker:
		return f.kind == "node.pem"
	case onlyVoter:
		return f.kind == "authority.pem"
	}
	return false
}

// mayLoseRecords reports whether a file has records that no other voter has. Raft replays only those after its snapshot.
func mayLoseRecords(r role, f file) bool {
	return r == onlyVoter && strings.HasSuffix(f.kind, ".history")
}

func TestBoot(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	for _, r := range []role{onlyVoter, oneOfThree, worker} {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			s := &site{role: r, binary: binary, dir: t.TempDir()}
			t.Cleanup(func() { s.close(t) })
			s.open(t)
			for _, f := range s.listFiles(t) {
				t.Run(f.String(), func(t *testing.T) {
					for _, d := range f.damages() {
						s.run(t, d.name, func(t *testing.T) { s.bootWithDamage(t, f, d) })
					}
				})
			}
			t.Run("disk", func(t *testing.T) {
				for _, f := range diskFaults {
					s.run(t, f.name, func(t *testing.T) { s.bootWithDiskFault(t, f) })
				}
			})
		})
	}
}

// run runs a case in the cluster that the last one has left, because an agent notices a copy of its directory.
// After a failure, the next case gets a new cluster.
func (s *site) run(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		t.Cleanup(func() {
			if t.Failed() {
				s.close(t)
			}
		})
		if s.cluster == nil {
			s.open(t)
		}
		test(t)
	})
}

func (s *site) bootWithDamage(t *testing.T, f file, d damage) {
	s.awaitFile(t, f)
	s.powerOff(t)
	must(t, d.apply(f.find(t, s.node.State())))
	s.boot(t)
	switch {
	case lastingLoss(s.role, f):
		s.wantStatusNames(t, filepath.Base(f.kind))
		s.close(t)
	case mayLoseRecords(s.role, f):
		s.wantRecovery(t, "are lost")
		s.close(t)
	default:
		s.wantRecovery(t)
	}
}

func (s *site) bootWithDiskFault(t *testing.T, f diskFault) {
	s.powerOff(t)
	must(t, f.begin(s.node.State()))
	s.boot(t)
	s.wantClosedPort(t)
	s.wantStatusNames(t, f.word)
	if f.starts {
		s.wantWorkWithoutSpace(t)
	}
	must(t, f.end(s.node.State()))
	s.wantRecovery(t)
}

// wantWorkWithoutSpace checks that the node does what a running one does when its disk gets full.
func (s *site) wantWorkWithoutSpace(t *testing.T) {
	s.await(t, "a read", func(ctx context.Context) error {
		_, err := s.node.Varve(ctx, "policy", "list")
		return err
	})
	if s.role == onlyVoter {
		if err := appendNote(t.Context(), s.node, 1); connect.CodeOf(err) != connect.CodeResourceExhausted {
			t.Fatalf("an append returns %v, want resource_exhausted", err)
		}
		return
	}
	s.await(t, "a leader", func(ctx context.Context) error { return appendNote(ctx, s.founder, 1) })
	s.allowPorts(t, deniedPort)
	s.await(t, "a new policy", func(context.Context) error { return s.dial(deniedPort, deniedAfter) })
	s.allowPorts(t, allowedPort)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
