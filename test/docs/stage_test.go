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
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// limit is how long to wait for something that must happen, on a busy machine.
const limit = 3 * time.Minute

// stage has a node with an agent and two pods.
type stage struct {
	testcluster.Test
	dir    string
	binary string
	env    []string // additional environment variables for commands
	flags  []string // additional flags of the agent
	node   *testns.NS
	pods   map[string]*testns.NS
	agent  *exec.Cmd
	output bytes.Buffer
	client *api.Client

	release string // the files of the release whose manual is played; "" for today's manual
	divided bool   // flows that should be in one block of the record are in two
}

func patient(t *testing.T) testcluster.Test { return testcluster.Test{TB: t, Patience: limit} }

func newStage(t *testing.T) *stage {
	s := &stage{Test: patient(t), dir: t.TempDir(), pods: map[string]*testns.NS{}}
	var err error
	s.binary, err = testbin.Build(filepath.Join(s.dir, "bin"))
	s.Must(err)
	s.node = s.NewNS("node")
	s.client, err = api.New(s.socket())
	s.Must(err)
	t.Cleanup(s.client.Close)
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(s.dir, "bpf"), 0) })
	return s
}

func (s *stage) socket() string { return filepath.Join(s.dir, "varve.sock") }

// start starts the agent, and waits until it answers.
func (s *stage) start() {
	s.Helper()
	s.launch()
	s.Eventually("the agent answers", func(context.Context) error {
		_, err := s.client.Agent.Status(s.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
		return err
	})
}

// launch starts the agent. It makes a Raft snapshot after a few entries, so that answers about the past cannot
// come from the Raft log.
func (s *stage) launch() {
	s.Helper()
	s.agent = exec.Command(s.binary, "agent", "--config", os.DevNull, "--dns-proxy", "off", "--state-dir", filepath.Join(s.dir, "state"), "--socket", s.socket(),
		"--bpf-root", filepath.Join(s.dir, "bpf"), "--node-name", "node-1", "--node-ip", "192.0.2.1", "--enable-ipv6=false", "--snapshot-threshold", "4")
	s.agent.Args = append(s.agent.Args, s.flags...)
	s.agent.Stdout, s.agent.Stderr = &s.output, &s.output
	s.Must(s.node.Do(s.agent.Start))
	agent := s.agent
	s.Cleanup(func() {
		_ = agent.Process.Kill()
		_ = agent.Wait()
		if s.Failed() {
			s.Logf("agent:\n%s", s.output.String())
		}
	})
}

// add connects a pod with its own network namespace.
func (s *stage) add(name, addr string, labels map[string]string, ports ...*varvev1.NamedPort) {
	s.Helper()
	s.pods[name] = s.NewNS(name)
	_, err := s.client.Endpoints.Add(s.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: "shop", Name: name, Labels: labels, Netns: s.pods[name].Path(), Addresses: []string{addr}, NamedPorts: ports,
	}))
	s.Must(err)
}
