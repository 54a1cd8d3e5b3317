package boot

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// diskLimits are the options of a healthy disk, which is a tmpfs.
const diskLimits = "size=512m,nr_inodes=4096"

// diskFault is a state of the disk at a mount point.
type diskFault struct {
	name   string
	word   string // what `varve status` must say
	starts bool   // the agent starts in spite of it
	begin  func(dir string) error
}

var diskFaults = []diskFault{
	{name: "full", word: "space", starts: true, begin: takeBytes},
	{name: "no-inodes", word: "space", starts: true, begin: takeInodes},
	{name: "read-only", word: "read-only", begin: func(dir string) error { return remount(dir, unix.MS_RDONLY, "") }},
}

func (diskFault) end(dir string) error { return remount(dir, 0, diskLimits) }

func mountDisk(dir string) error {
	return errors.Join(os.Mkdir(dir, 0o750), unix.Mount("tmpfs", dir, "tmpfs", 0, diskLimits))
}

func remount(dir string, flags uintptr, options string) error {
	return os.NewSyscallError("remount "+options, unix.Mount("", dir, "", unix.MS_REMOUNT|flags, options))
}

func takeBytes(dir string) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return err
	}
	return remount(dir, 0, fmt.Sprint("nr_blocks=", disk.Blocks-disk.Bfree))
}

func takeInodes(dir string) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return err
	}
	return remount(dir, 0, fmt.Sprint("nr_inodes=", disk.Files-disk.Ffree))
}
