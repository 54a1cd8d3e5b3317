package netns

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Process is a program that runs inside a namespace.
type Process struct {
	Cmd *exec.Cmd
	// Ended is closed when the process has ended.
	Ended chan struct{}

	output *os.File // a file that was already deleted
}

// Start starts a program inside a network namespace. It removes varve's settings from the environment.
func Start(ns *NS, name string, args ...string) (*Process, error) {
	return StartWithEnv(ns, nil, name, args...)
}

// StartWithEnv is [Start] with more variables in the environment, each as NAME=VALUE.
func StartWithEnv(ns *NS, env []string, name string, args ...string) (*Process, error) {
	p := &Process{Cmd: exec.Command(name, args...), Ended: make(chan struct{})}
	p.Cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VARVE_") })
	p.Cmd.Env = append(p.Cmd.Env, env...)
	// The output goes into a file. So it is complete when the process has ended, even if a child still runs
	// and has the output open.
	var err error
	p.output, err = os.CreateTemp("", "varve-output-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(p.output.Name()); err != nil {
		return nil, err
	}
	p.Cmd.Stdout, p.Cmd.Stderr = p.output, p.output
	if err := ns.Do(p.Cmd.Start); err != nil {
		return nil, fmt.Errorf("%s in %s: %w", name, ns.Name(), err)
	}
	go func() {
		defer close(p.Ended)
		_ = p.Cmd.Wait() // Cmd.ProcessState has the result
	}()
	return p, nil
}

// PID returns the process id.
func (p *Process) PID() int { return p.Cmd.Process.Pid }

// Log returns everything that the process and its children have printed so far.
func (p *Process) Log() string {
	all, err := io.ReadAll(io.NewSectionReader(p.output, 0, math.MaxInt64))
	if err != nil {
		return err.Error()
	}
	return string(all)
}

// Kill ends the process with SIGKILL, and waits until it has ended.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // it may have ended
	<-p.Ended
}

// Stop ends the process with SIGTERM, and waits until it has ended.
func (p *Process) Stop() {
	_ = p.Cmd.Process.Signal(syscall.SIGTERM) // it may have ended
	<-p.Ended
}

// KillUsersOf kills each process that has a path below dir among its arguments. It ends what outlives an agent, such as
// the DNS proxy, and waits for that, so that the caller can remove dir.
func KillUsersOf(dir string) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, file := range all {
		args, err := os.ReadFile(file)
		if pid, perr := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil && perr == nil && strings.Contains(string(args), dir+"/") {
			killAndWait(pid)
		}
	}
}

// killWaitMS limits the wait for a killed process. One that writes to a frozen disk ends only when the disk thaws.
const killWaitMS = 10_000

func killAndWait(pid int) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return // it has ended
	}
	defer unix.Close(fd)
	_ = unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) // it may have ended
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, killWaitMS)
	}
}
