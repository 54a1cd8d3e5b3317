// Package guest prepares a test machine. The first program on the machine calls it at its start.
package guest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/test/vm/wire"
)

// MountAll mounts the usual file systems, such as /proc.
func MountAll() error {
	for _, m := range []struct{ kind, dir string }{
		{"proc", "/proc"}, {"sysfs", "/sys"}, {"devtmpfs", "/dev"}, {"tmpfs", "/tmp"}, {"tmpfs", "/run"},
		{"bpf", "/sys/fs/bpf"}, {"cgroup2", "/sys/fs/cgroup"}, {"debugfs", "/sys/kernel/debug"}, {"tracefs", "/sys/kernel/tracing"},
	} {
		if err := unix.Mount(m.kind, m.dir, m.kind, 0, ""); err != nil && !errors.Is(err, unix.EBUSY) {
			return fmt.Errorf("mount %s on %s: %w", m.kind, m.dir, err)
		}
	}
	return nil
}

// OpenPort opens the serial line to the host in raw mode, so that a newline stays a single byte.
func OpenPort() (*os.File, error) {
	f, err := os.OpenFile(wire.Port, os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	t, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", wire.Port, err)
	}
	t.Oflag &^= unix.OPOST
	t.Lflag &^= unix.ECHO | unix.ICANON | unix.ISIG
	if err := unix.IoctlSetTermios(int(f.Fd()), unix.TCSETS, t); err != nil {
		return nil, fmt.Errorf("%s: %w", wire.Port, err)
	}
	return f, nil
}

// LoadModules loads the kernel modules in the initramfs, in their order.
func LoadModules() error {
	files, err := filepath.Glob("/modules/*.ko")
	if err != nil {
		return err
	}
	for _, file := range files { // sorted by name, which is the order of their dependencies
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		err = unix.FinitModule(int(f.Fd()), "", 0)
		if errors.Is(err, unix.EEXIST) {
			err = nil
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("module %s: %w", filepath.Base(file), err)
		}
	}
	return nil
}

// RemoveNetfilter unloads all that netfilter has as modules. What network namespaces had of it goes a moment
// after these.
func RemoveNetfilter() error {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		text, err := os.ReadFile("/proc/modules")
		if err != nil {
			return err
		}
		var left []error
		for line := range strings.Lines(string(text)) {
			name, _, _ := strings.Cut(line, " ")
			if !netfilter.MatchString(name) {
				continue
			}
			if err := unix.DeleteModule(name, unix.O_NONBLOCK); err != nil {
				left = append(left, fmt.Errorf("module %s: %w", name, err))
			}
		}
		if len(left) == 0 || time.Since(began) > time.Minute {
			return errors.Join(left...)
		}
	}
}

var netfilter = regexp.MustCompile(`^(nf|br_netfilter|ip_set|ip_tables|ipt|xt_|x_tables)`)
