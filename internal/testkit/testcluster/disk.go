package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// LowSpace is less than an agent wants to keep free, in bytes.
const LowSpace = 8 << 20

const (
	diskSize = 8 << 30 // bytes; what is not written takes no space
	filler   = "filler"
)

// OwnDisk puts the state of a machine, whose agent has not started yet, on a disk of its own, which
// can be full or hang. It is a file, mounted through a loop device.
func (m *Machine) OwnDisk(ctx context.Context) error {
	image := filepath.Join(m.Dir, "disk")
	err := os.WriteFile(image, nil, 0o600)
	if err == nil {
		err = errors.Join(os.Truncate(image, diskSize), os.Mkdir(m.State(), 0o750))
	}
	for _, args := range [][]string{{"mkfs.ext4", "-q", "-F", "-m", "0", image}, {"mount", "-o", "loop", image, m.State()}} {
		if err == nil {
			err = run(exec.CommandContext(ctx, args[0], args[1:]...))
		}
	}
	if err != nil {
		return fmt.Errorf("disk of machine %s: %w", m.Name, err)
	}
	m.ownDisk = true
	return os.Remove(filepath.Join(m.State(), "lost+found"))
}

// Freeze has whoever writes to the machine's own disk wait, or lets them go on.
func (m *Machine) Freeze(still bool) error {
	m.disturbed.Store(true)
	if still {
		return run(exec.Command("fsfreeze", "--freeze", m.State()))
	}
	return run(exec.Command("fsfreeze", "--unfreeze", m.State()))
}

// Fill takes the space of the machine's own disk, except for a number of bytes.
func (m *Machine) Fill(except int64) error {
	m.disturbed.Store(true)
	var disk unix.Statfs_t
	if err := unix.Statfs(m.State(), &disk); err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(m.State(), filler))
	if err != nil {
		return err
	}
	err = unix.Fallocate(int(f.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-except)
	if errors.Is(err, unix.ENOSPC) {
		err = nil // the agent took some of the space meanwhile, and the file keeps the rest
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("filling the disk of machine %s: %w", m.Name, err)
	}
	return nil
}

// Free gives back the space that Fill took.
func (m *Machine) Free() error { return os.Remove(filepath.Join(m.State(), filler)) }

// thaw lets go of who waits for the machine's own disk, so that they can end.
func (m *Machine) thaw() {
	if m.ownDisk {
		_ = m.Freeze(false) // it hardly is frozen
	}
}

func (m *Machine) removeDisk() error {
	if !m.ownDisk {
		return nil
	}
	return unix.Unmount(m.State(), unix.MNT_DETACH)
}

func run(c *exec.Cmd) error {
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", c, err, out)
	}
	return nil
}
