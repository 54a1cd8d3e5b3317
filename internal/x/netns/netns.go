// Package netns makes network namespaces for demos and tests. It can run functions and commands inside them,
// and has small servers and clients that send real packets. It needs root.
package netns

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// NS is a network namespace that exists until Close. It is kept by a bind mount in a private directory, so it
// is not in `ip netns list`, and its name cannot conflict with others. It is safe for concurrent use, except
// for Close.
type NS struct {
	name string
	dir  string
	path string
}

// New makes an empty namespace. Its loopback interface is down. The name is part of its path, and does not
// have to be unique.
func New(name string) (*NS, error) {
	if name == "" || filepath.Base(name) != name {
		return nil, fmt.Errorf("network namespace %q: the name must be one path element", name)
	}
	dir, err := os.MkdirTemp("", "varve-netns-")
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", name, err)
	}
	n := &NS{name: name, dir: dir, path: filepath.Join(dir, name)}
	if err := n.create(); err != nil {
		return nil, errors.Join(fmt.Errorf("network namespace %s: %w", name, err), os.RemoveAll(dir))
	}
	return n, nil
}

func (n *NS) create() error {
	f, err := os.OpenFile(n.path, os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	// Do not unlock the thread: it is in the new namespace, and must end with the goroutine.
	return onThread(func() error {
		runtime.LockOSThread()
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("unshare: %w", err)
		}
		if err := unix.Mount(threadNS(), n.path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("bind mount: %w", err)
		}
		return nil
	})
}

// Name returns the name given to New.
func (n *NS) Name() string { return n.name }

// Path returns a path that can be opened, mounted and used for setns until Close.
func (n *NS) Path() string { return n.path }

// Do runs fn on a thread inside the namespace, and returns its error. Sockets that fn creates stay in the
// namespace. Goroutines that fn starts do not run in it. Files in /proc/sys/net are those of the namespace.
func (n *NS) Do(fn func() error) error {
	return onThread(func() error {
		runtime.LockOSThread()
		target, err := os.Open(n.path)
		if err != nil {
			return fmt.Errorf("network namespace %s: %w", n.name, err)
		}
		defer target.Close()
		if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("network namespace %s: setns: %w", n.name, err)
		}
		return fn()
	})
}

// Command is like exec.CommandContext, inside the namespace. It uses nsenter(1), which does not change mounts
// as `ip netns exec` does.
func (n *NS) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + n.path, "--", name}, args...)...)
}

// Output runs a command inside the namespace, and returns its standard output. An error includes both output
// streams.
func (n *NS) Output(ctx context.Context, name string, args ...string) (string, error) {
	out, err := n.Command(ctx, name, args...).CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("%s: %s %v: %w: %s", n.name, name, args, err, out)
	}
	return string(out), nil
}

// Close removes the namespace's path. The kernel removes the namespace itself when it has no processes or
// sockets any more. A second call is no error.
func (n *NS) Close() error {
	err := unix.Unmount(n.path, unix.MNT_DETACH)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		err = nil // not mounted, or closed before
	}
	return errors.Join(err, os.RemoveAll(n.dir))
}

// onThread runs fn in a new goroutine, and waits for it. If fn locks the goroutine to its thread, the thread
// ends with the goroutine.
func onThread(fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	return <-done
}

func threadNS() string {
	return fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())
}

// Suffix returns 8 random hex digits, for names that must be unique on the machine, such as those of
// interfaces.
func Suffix() string {
	var b [4]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
