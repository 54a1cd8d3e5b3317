package dataplane

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/netdump"
)

// namespace is an open network namespace with its own netlink handle. Never use the global
// handle of package netlink: it belongs to the namespace in which the thread of its first
// caller was.
type namespace struct {
	path   string // for error messages
	file   *os.File
	handle *netlink.Handle

	filtering sync.Mutex
	strict    *netlink.Handle // lets the kernel filter; nil until routes needs it
}

// openNamespace opens the namespace at path; "" means that of this process. The error is
// ErrNoNamespace if there is none.
func openNamespace(path string) (*namespace, error) {
	file := path
	if path == "" {
		file, path = "/proc/self/ns/net", "of this process"
	}
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("network namespace %s: %w; start the container first, or delete the endpoint", path, ErrNoNamespace)
	}
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", path, err)
	}
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &st); err != nil || int64(st.Type) != unix.NSFS_MAGIC { //nolint:unconvert // 32 bits on other architectures
		return nil, errors.Join(fmt.Errorf("network namespace %s: %w: the file is not a namespace (it may have been unmounted)", path, ErrNoNamespace), f.Close())
	}
	h, err := netlink.NewHandleAt(netns.NsHandle(f.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("network namespace %s: netlink: %w", path, err), f.Close())
	}
	return &namespace{path: path, file: f, handle: h}, nil
}

func (n *namespace) close() error {
	n.handle.Close()
	n.filtering.Lock()
	defer n.filtering.Unlock()
	if n.strict != nil {
		n.strict.Close()
		n.strict = nil
	}
	return n.file.Close()
}

// do runs fn on a thread inside the namespace. Files below /proc/sys/net that fn opens
// belong to this namespace, because the kernel checks the thread (net_ctl_root_lookup) and
// not the process.
func (n *namespace) do(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			done <- fmt.Errorf("network namespace of a thread: %w", err)
			return
		}
		defer unix.Close(home)
		if err := unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("network namespace %s: setns: %w", n.path, err)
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

// sysctl is a file below /proc/sys/net with the value that it should have.
type sysctl struct{ file, value string }

// setSysctls writes the settings that differ, inside the namespace.
func (n *namespace) setSysctls(settings []sysctl) error {
	return n.do(func() error {
		for _, s := range settings {
			if err := s.set(); err != nil {
				return fmt.Errorf("network namespace %s: sysctl %s=%s: %w", n.path, strings.ReplaceAll(s.file, "/", "."), s.value, err)
			}
		}
		return nil
	})
}

// set writes the file if its value differs. It does not use package os, which checks for
// each file whether it can be polled: an interface has twenty of these files.
func (s sysctl) set() error {
	path := filepath.Join("/proc/sys/net", s.file)
	now := make([]byte, 64)
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
		n, err := unix.Read(fd, now)
		unix.Close(fd)
		if err == nil && strings.TrimSpace(string(now[:n])) == s.value {
			return nil
		}
	}
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.EROFS) { // in a container. Any mount of procfs shows the namespace of the calling thread
		if fd, err = unix.Open("/host"+path, unix.O_WRONLY|unix.O_CLOEXEC, 0); errors.Is(err, unix.ENOENT) {
			err = fmt.Errorf("%w; mount the host's /proc/sys/net at /host/proc/sys/net", unix.EROFS)
		}
	}
	if err != nil {
		return err
	}
	_, err = unix.Write(fd, []byte(s.value))
	return errors.Join(err, unix.Close(fd))
}

// link finds an interface by its name. If there is none, it returns nil without an error.
func (n *namespace) link(name string) (netlink.Link, error) {
	l, err := n.handle.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("interface %s in %s: %w", name, n.path, err)
	}
	return l, nil
}

// dump is [netdump.Whole].
func dump[T any](ctx context.Context, fn func() ([]T, error)) ([]T, error) {
	return netdump.Whole(ctx, fn)
}

// routes returns the routes that match filter in the fields of mask. The kernel filters
// them, because a node in a large cluster has thousands of routes to other nodes.
func (n *namespace) routes(ctx context.Context, family int, filter *netlink.Route, mask uint64) (all []netlink.Route, err error) {
	n.filtering.Lock()
	defer n.filtering.Unlock()
	if n.strict == nil {
		h, err := netlink.NewHandleAt(netns.NsHandle(n.file.Fd()), unix.NETLINK_ROUTE)
		if err != nil {
			return nil, fmt.Errorf("network namespace %s: netlink: %w", n.path, err)
		}
		if err := h.SetStrictCheck(true); err != nil {
			h.Close()
			return nil, fmt.Errorf("network namespace %s: netlink: filters: %w", n.path, err)
		}
		n.strict = h
	}
	for _, f := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		if family != netlink.FAMILY_ALL && family != f {
			continue
		}
		some, err := dump(ctx, func() ([]netlink.Route, error) { return n.strict.RouteListFiltered(f, filter, mask) })
		if err != nil && !errors.Is(err, unix.ENOENT) { // ENOENT: the table never had a route
			n.strict.Close() // a part of the answer may still wait in the socket
			n.strict = nil
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// NetnsID identifies the current namespace at path, as "device:inode". All paths of a
// namespace give the same id. The error is ErrNoNamespace if there is none.
func NetnsID(path string) (string, error) { return datapath.NetnsID(path) }
