package boot

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	allowedPort = 22
	deniedPort  = 5432
	// deniedAfter is how long a handshake may take. Only the kernel takes part in it.
	deniedAfter = 150 * time.Millisecond
)

// boot starts the agent without a token. At its first answer the denied port must be closed, unless it has no state.
func (s *site) boot(t *testing.T) {
	must(t, s.node.Start())
	var answer error
	s.await(t, "the first answer", func(ctx context.Context) error {
		_, answer = s.node.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		if connect.IsWireError(answer) {
			return nil
		}
		return answer
	})
	const noState = "no state can be read"
	if strings.Contains(fmt.Sprint(answer, s.node.Agent.Log()), noState) {
		t.Log("the node says that", noState)
		return
	}
	s.wantClosedPort(t)
}

// dial connects from outside the cluster to a port of the node.
func (s *site) dial(port uint16, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	conn, err := s.stranger.NS.DialTCP(ctx, netip.AddrPortFrom(s.node.Addr, port))
	if err != nil {
		return err
	}
	return conn.Close()
}

func (s *site) wantClosedPort(t *testing.T) {
	t.Helper()
	if s.dial(deniedPort, deniedAfter) == nil {
		t.Fatal("the denied port is open")
	}
	must(t, s.dial(allowedPort, *patience))
}

// wantRecovery waits until the node works as before. Its status may only have failures with an accepted text.
func (s *site) wantRecovery(t *testing.T, accepted ...string) {
	s.await(t, "an append", s.appendAtNode)
	s.await(t, "the votes", s.checkVotes)
	s.await(t, "the status", func(ctx context.Context) error { return s.checkStatus(ctx, accepted...) })
	s.wantClosedPort(t)
}

func (s *site) wantStatusNames(t *testing.T, word string) {
	s.await(t, "a status that fails and says "+word, func(ctx context.Context) error {
		err := s.checkStatus(ctx)
		if err == nil {
			return errors.New("it passes")
		}
		if strings.Contains(err.Error(), word) {
			return nil
		}
		return err
	})
}

// checkStatus returns the failed checks of the node, except those with an accepted text.
func (s *site) checkStatus(ctx context.Context, accepted ...string) error {
	status, err := s.node.Status(ctx)
	if err != nil {
		return err
	}
	for _, c := range status.Checks {
		if !c.Ok && !slices.ContainsFunc(accepted, func(text string) bool { return strings.Contains(c.Message, text) }) {
			err = errors.Join(err, fmt.Errorf("%s: %s", c.Name, c.Message))
		}
	}
	if status.AppliedRevision < status.Revision {
		err = errors.Join(err, fmt.Errorf("revision %d is not in force", status.Revision))
	}
	return err
}

// checkVotes returns an error unless the node's cluster has all its nodes and voters.
func (s *site) checkVotes(ctx context.Context) error {
	if _, err := os.Stat(filepath.Join(s.node.State(), "follows")); err == nil && s.role != worker {
		return errors.New("the node only follows the log") // the leader may still count it as a voter
	}
	status, err := s.node.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	var voters, heard int
	for _, n := range status.Nodes {
		if n.Role == "leader" || n.Role == "voter" {
			voters++
		}
		if !n.Silent && n.HeardUnixNs != 0 {
			heard++
		}
	}
	if voters != s.voters || heard != s.voters+s.workers {
		return fmt.Errorf("the nodes are %v", status.Nodes)
	}
	return nil
}
