package serving

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// Bind opens the unix socket at path, for its owner, for the members of group, and for those of readers, who
// may only read. Both groups may be "". It creates the directory if necessary. It replaces the socket of a
// dead agent, but fails if somebody answers on it. Clients can connect from now on, and wait until Serve is
// called.
func Bind(path, group, readers string) (net.Listener, error) {
	c, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		c.Close()
		return nil, fmt.Errorf("socket %s: another agent answers on it; stop that one or choose another --socket", path)
	}
	if os.IsTimeout(err) || errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
		return nil, fmt.Errorf("socket %s: another agent may use it (%w); stop that one or choose another --socket", path, err)
	}
	return Replace(path, group, readers)
}

// Replace is like Bind, but does not check whether somebody answers on the socket.
func Replace(path, group, readers string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("socket directory: %w", err)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket { // else Remove reports it
		return nil, fmt.Errorf("socket %s: exists, and is not a socket; choose another path, or move that file away", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("stale socket: %w", err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	if err := restrict(path, group, readers); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// Share makes another listener for a socket that Bind has opened. Closing it does not close the socket.
func Share(l net.Listener) (net.Listener, error) {
	f, err := l.(*net.UnixListener).File()
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", l.Addr(), err)
	}
	defer f.Close()
	return net.FileListener(f)
}

// restrict sets the permissions of the socket, for its owner and for the groups that exist. The server also
// checks the credentials of each connection.
func restrict(path, group, readers string) error {
	mode := os.FileMode(0o600)
	gid, err := groupID(group)
	if err != nil {
		return err
	}
	if gid >= 0 {
		if err := os.Chown(path, -1, gid); err != nil {
			return fmt.Errorf("socket %s: %w", path, err)
		}
		mode = 0o660
	}
	if err := os.Chmod(path, mode); err != nil {
		return err
	}
	reading, err := groupID(readers)
	if err != nil || reading < 0 || reading == gid {
		return err
	}
	if err := setSocketACL(path, gid >= 0, reading); err != nil {
		return fmt.Errorf("socket %s: permissions for group %s: %w; "+
			"choose a file system with access control lists for the socket, or leave out --reader-group", path, readers, err)
	}
	return nil
}

// groupID returns a group's number, or -1 if the group does not exist.
func groupID(name string) (int, error) {
	g, err := user.LookupGroup(name) // only the owner gets access
	if name == "" || err != nil {
		return -1, nil
	}
	gid, err := strconv.Atoi(g.Gid)
	if err != nil {
		return -1, fmt.Errorf("group %s: %w", name, err)
	}
	return gid, nil
}
