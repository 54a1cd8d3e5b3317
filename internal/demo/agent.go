//go:build linux

package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// Time limits. On an idle machine the agent starts and stops in much less than a second.
const (
	startLimit = time.Minute
	stopLimit  = 30 * time.Second
)

// agent is an agent that the demo started in the node's network namespace.
type agent struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed after err is set
	err    error
}

func (s *run) socket() string  { return filepath.Join(s.dir, "varve.sock") }
func (s *run) logFile() string { return filepath.Join(s.dir, "agent.log") }

func (s *run) configFile() string { return filepath.Join(s.dir, "agent.yaml") }

// configure writes the agent's settings, and more lines of YAML. The agent reads none of this machine's settings.
func (s *run) configure(more string) error {
	const format = `node-name: demo
state-dir: %q
socket: %q
bpf-root: %q
node-ip: [%q, %q]
ipv4-range: %q
ipv6-range: %q
`
	text := fmt.Sprintf(format, filepath.Join(s.dir, "state"), s.socket(), filepath.Join(s.dir, "bpf"),
		nodeAddr[v4].Addr(), nodeAddr[v6].Addr(), podRange[v4], podRange[v6])
	return os.WriteFile(s.configFile(), []byte(text+more), 0o600)
}

// agentArgs returns the agent's arguments. They are the same for the restart: everything else comes from the
// log.
func (s *run) agentArgs() []string { return []string{"agent", "--config", s.configFile()} }

// withoutSettings returns the environment without varve's variables.
func withoutSettings() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VARVE_") })
}

// startAgent starts the agent, and waits until it answers and policy is in force.
func (s *run) startAgent(ctx context.Context) (*varvev1.StatusResponse, error) {
	logFile, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer logFile.Close()
	cmd := exec.Command(s.self, s.agentArgs()...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	cmd.Env = withoutSettings()
	// The agent gets its own process group, so that Ctrl-C ends only the demo, which then stops the agent.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// A new process is in the network namespace of the thread that started it.
	if err := s.node.Do(cmd.Start); err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	a := &agent{cmd: cmd, exited: make(chan struct{})}
	s.agent = a
	go func() {
		a.err = cmd.Wait()
		close(a.exited)
	}()
	if s.client == nil {
		if s.client, err = api.New(s.socket()); err != nil {
			return nil, err
		}
	}
	return s.awaitAgent(ctx, a)
}

func (s *run) awaitAgent(ctx context.Context, a *agent) (*varvev1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		status, err := s.status(ctx, false)
		if err == nil && status.AppliedRevision == status.Revision {
			return status, nil
		}
		select {
		case <-a.exited:
			return nil, fmt.Errorf("agent: ended while starting: %w\n%s", a.err, s.logTail(8))
		case <-ctx.Done():
			if err == nil {
				err = fmt.Errorf("revision %d is in force, %d in the log", status.AppliedRevision, status.Revision)
			}
			return nil, fmt.Errorf("agent: not ready after %s: %w\n%s", startLimit, err, s.logTail(8))
		case <-tick.C:
		}
	}
}

func (s *run) status(ctx context.Context, verify bool) (*varvev1.StatusResponse, error) {
	resp, err := s.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{Verify: verify}))
	if err != nil {
		return nil, err
	}
	return resp.Msg, nil
}

// kill kills the agent with SIGKILL, and waits until it has ended.
func (a *agent) kill() error {
	if err := a.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("agent: SIGKILL: %w", err)
	}
	select {
	case <-a.exited:
		return nil
	case <-time.After(stopLimit):
		return fmt.Errorf("agent: still running %s after SIGKILL", stopLimit)
	}
}

// stop ends the agent with SIGTERM, or with SIGKILL if it does not end. It returns no error if the agent had
// already ended.
func (a *agent) stop() error {
	select {
	case <-a.exited:
		return nil
	default:
	}
	if err := a.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("agent: SIGTERM: %w", err)
	}
	select {
	case <-a.exited:
		if a.err != nil {
			return fmt.Errorf("agent: after SIGTERM: %w", a.err)
		}
		return nil
	case <-time.After(stopLimit):
		return errors.Join(fmt.Errorf("agent: still running %s after SIGTERM", stopLimit), a.kill())
	}
}

// logTail returns the last lines of the agent's log.
func (s *run) logTail(lines int) string {
	text, err := os.ReadFile(s.logFile())
	if err != nil {
		return err.Error()
	}
	all := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	return "  | " + strings.Join(strings.Split(string(bytes.Join(all[max(0, len(all)-lines):], []byte("\n"))), "\n"), "\n  | ")
}

// saveLog copies the agent's log out of the temporary directory.
func (s *run) saveLog() error {
	text, err := os.ReadFile(s.logFile())
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	name := filepath.Join(os.TempDir(), s.id+"-agent.log")
	if err := os.WriteFile(name, text, 0o600); err != nil {
		return err
	}
	s.savedLog = name
	return nil
}
