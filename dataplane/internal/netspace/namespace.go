// Package netspace reads and changes a network namespace: its interfaces, addresses, routes, rules and sysctls.
package netspace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
)

// Namespace is an open network namespace with its own netlink handle. Never use the global
// handle of package netlink: it belongs to the namespace in which the thread of its first
// caller was.
type Namespace struct {
	Path   string // for error messages
	File   *os.File
	Handle *netlink.Handle

	Changes Changes

	filtering sync.Mutex
	strict    *netlink.Handle // lets the kernel filter; nil until routes needs it
}

// Open opens the namespace at path; "" means that of this process. The error is
// ErrNoNamespace if there is none.
func Open(path string) (*Namespace, error) {
	file := path
	if path == "" {
		file, path = "/proc/self/ns/net", "of this process"
	}
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("network namespace %s: %w; start the container first, or delete the endpoint", path, datapath.ErrNoNamespace)
	}
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", path, err)
	}
	var st unix.Statfs_t
	//nolint:unconvert // 32 bits on other architectures
	if err := unix.Fstatfs(int(f.Fd()), &st); err != nil || int64(st.Type) != unix.NSFS_MAGIC {
		return nil, errors.Join(fmt.Errorf("network namespace %s: %w: the file is not a namespace (it may have been unmounted)",
			path, datapath.ErrNoNamespace), f.Close())
	}
	h, err := netlink.NewHandleAt(netns.NsHandle(f.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("network namespace %s: netlink: %w", path, err), f.Close())
	}
	return &Namespace{Path: path, File: f, Handle: h}, nil
}

// Close releases the namespace. It lives on if others use it.
func (n *Namespace) Close() error {
	n.Handle.Close()
	n.filtering.Lock()
	defer n.filtering.Unlock()
	if n.strict != nil {
		n.strict.Close()
		n.strict = nil
	}
	return n.File.Close()
}

// Do runs fn on a thread inside the namespace. Files below /proc/sys/net that fn opens
// belong to this namespace, because the kernel checks the thread (net_ctl_root_lookup) and
// not the process.
func (n *Namespace) Do(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			done <- fmt.Errorf("network namespace of a thread: %w", err)
			return
		}
		defer unix.Close(home)
		if err := unix.Setns(int(n.File.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("network namespace %s: setns: %w", n.Path, err)
			return
		}
		err = fn()
		if unix.Setns(home, unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread() // otherwise the thread ends with this function
		}
		done <- err
	}()
	return <-done
}

// Is reports whether both are the same namespace, even if they were opened by different
// paths.
func (n *Namespace) Is(other *Namespace) (bool, error) {
	var a, b unix.Stat_t
	if err := unix.Fstat(int(n.File.Fd()), &a); err != nil {
		return false, fmt.Errorf("network namespace %s: %w", n.Path, err)
	}
	if err := unix.Fstat(int(other.File.Fd()), &b); err != nil {
		return false, fmt.Errorf("network namespace %s: %w", other.Path, err)
	}
	return a.Dev == b.Dev && a.Ino == b.Ino, nil
}

// Visit runs fn inside the namespace at path. The error is ErrNoNamespace if there is none.
func Visit(path string, fn func() error) error {
	n, err := Open(path)
	if err != nil {
		return err
	}
	return errors.Join(n.Do(fn), n.Close())
}

// Unshare moves the calling thread into a new namespace without a name, and opens it. Call it within
// [Namespace.Do], which moves the thread back.
func Unshare() (*Namespace, error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return nil, os.NewSyscallError("unshare", err)
	}
	return Open("/proc/thread-self/ns/net")
}
