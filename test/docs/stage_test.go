// Package docs runs the commands in the documentation with the real binary and real packets, and checks that
// the documentation shows their output.
package docs

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// limit is how long to wait for something that must happen, on a busy machine.
const limit = 3 * time.Minute

// stage has a node with an agent and two pods.
type stage struct {
	t      *testing.T
	dir    string
	binary string
	env    []string // additional environment variables for commands
	flags  []string // additional flags of the agent
	node   *testns.NS
	pods   map[string]*testns.NS
	agent  *exec.Cmd
	output bytes.Buffer
	client *api.Client

	divided bool // flows that should be in one block of the record are in two
}

func newStage(t *testing.T) *stage {
	s := &stage{t: t, dir: t.TempDir(), pods: map[string]*testns.NS{}}
	var err error
	if s.binary, err = testbin.Build(filepath.Join(s.dir, "bin")); err != nil {
		t.Fatal(err)
	}
	s.node = s.space("node")
	if s.client, err = api.New(s.socket()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(s.dir, "bpf"), 0) })
	return s
}

func (s *stage) socket() string { return filepath.Join(s.dir, "varve.sock") }

func (s *stage) space(name string) *testns.NS {
	s.t.Helper()
	ns, err := testns.New(name)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = ns.Close() })
	return ns
}

// start starts the agent, and waits until it answers.
func (s *stage) start() {
	s.t.Helper()
	s.launch()
	s.eventually("the agent answers", func() error {
		_, err := s.client.Agent.Status(s.t.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
		return err
	})
}

// launch starts the agent. It makes a Raft snapshot after a few entries, so that answers about the past cannot
// come from the Raft log.
func (s *stage) launch() {
	s.t.Helper()
	s.agent = exec.Command(s.binary, "agent", "--config", os.DevNull, "--dns-proxy", "off", "--state-dir", filepath.Join(s.dir, "state"), "--socket", s.socket(),
		"--bpf-root", filepath.Join(s.dir, "bpf"), "--node-name", "node-1", "--node-ip", "192.0.2.1", "--enable-ipv6=false", "--snapshot-threshold", "4")
	s.agent.Args = append(s.agent.Args, s.flags...)
	s.agent.Stdout, s.agent.Stderr = &s.output, &s.output
	if err := s.node.Do(s.agent.Start); err != nil {
		s.t.Fatal(err)
	}
	agent := s.agent
	s.t.Cleanup(func() {
		_ = agent.Process.Kill()
		_ = agent.Wait()
		if s.t.Failed() {
			s.t.Logf("agent:\n%s", s.output.String())
		}
	})
}

func (s *stage) eventually(what string, try func() error) {
	s.t.Helper()
	testwait.Within(s.t, limit, what, func(context.Context) error { return try() })
}

// add connects a pod with its own network namespace.
func (s *stage) add(name, addr string, labels map[string]string, ports ...*varvev1.NamedPort) {
	s.t.Helper()
	s.pods[name] = s.space(name)
	_, err := s.client.Endpoints.Add(s.t.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: "shop", Name: name, Labels: labels, Netns: s.pods[name].Path(), Addresses: []string{addr}, NamedPorts: ports,
	}))
	if err != nil {
		s.t.Fatal(err)
	}
}
