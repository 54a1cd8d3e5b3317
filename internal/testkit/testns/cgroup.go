package testns

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Cgroup is a cgroup2 for one test. BPF programs that the test attaches to it affect only processes in this
// cgroup.
type Cgroup struct {
	mount string
	dir   string

	mu    sync.Mutex
	calls int    // of Do, that have not ended
	home  string // where the process was before them
}

// NewCgroup makes a cgroup below the root of the hierarchy.
func NewCgroup() (_ *Cgroup, err error) {
	mount, err := os.MkdirTemp("", "varve-cgroup-")
	if err != nil {
		return nil, err
	}
	if err := unix.Mount("none", mount, "cgroup2", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return nil, errors.Join(fmt.Errorf("mount cgroup2 on %s: %w", mount, err), os.Remove(mount))
	}
	c := &Cgroup{mount: mount, dir: filepath.Join(mount, filepath.Base(mount))}
	if err := os.Mkdir(c.dir, 0o755); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Path returns the cgroup's folder.
func (c *Cgroup) Path() string { return c.dir }

// Do calls fn while this process is in the cgroup. Processes and sockets that fn creates stay in the cgroup.
// If calls overlap, the process leaves when the last one ends.
func (c *Cgroup) Do(fn func() error) (err error) {
	if err := c.join(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.leave()) }()
	return fn()
}

func (c *Cgroup) join() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls == 0 {
		if c.home, err = homeCgroup(); err != nil {
			return err
		}
		if err := enter(c.dir); err != nil {
			return err
		}
	}
	c.calls++
	return nil
}

func (c *Cgroup) leave() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls--
	if c.calls > 0 {
		return nil
	}
	return enter(filepath.Join(c.mount, c.home))
}

func enter(dir string) error {
	return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0)
}

// homeCgroup returns the cgroup2 of this process, as a path below the root.
func homeCgroup() (string, error) {
	all, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(all)) {
		if path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::"); ok {
			return path, nil
		}
	}
	return "", errors.New("this process is in no cgroup2")
}

// Close removes the cgroup. No process may still run in it. The kernel removes ended processes from it with a
// small delay, so Close waits for that.
func (c *Cgroup) Close() error {
	var errs []error
	err := os.Remove(c.dir)
	for deadline := time.Now().Add(10 * time.Second); errors.Is(err, unix.EBUSY) && time.Now().Before(deadline); err = os.Remove(c.dir) {
		time.Sleep(10 * time.Millisecond)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		errs = append(errs, err)
	}
	errs = append(errs, unix.Unmount(c.mount, unix.MNT_DETACH), os.Remove(c.mount))
	return errors.Join(errs...)
}
