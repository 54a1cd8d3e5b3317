// Package durable replaces files and folders safely: after a crash, a full disk or an error there is either
// the complete old content or the complete new one.
package durable

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/system"
)

// Unfinished is the suffix of a file that Replace is still writing. A crash may leave such a file. The next
// Replace of the same path overwrites it. It can also be deleted while no Replace runs.
const Unfinished = ".new"

// Replace replaces the file at path with the content that write writes. When it returns, the new content is
// durable. After an error, the old file is unchanged and no other file is left. Only one goroutine of one
// process may replace a path at a time.
func Replace(path string, mode fs.FileMode, write func(io.Writer) error) error {
	f, err := os.OpenFile(path+Unfinished, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	return finish(f, path, write)
}

// ReplaceShared is like Replace, for a path that others may replace at the same time: the last one wins. Only
// the owner can read the file. A crash may leave a file whose name begins with a dot, which is never
// overwritten. Users name such paths: a link, a device or a pipe is not replaced, but written through. So is a
// file that is a mount point, but only when the new content is complete.
func ReplaceShared(path string, write func(io.Writer) error) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(write(f), f.Close())
	}
	if IsMountPoint(path) {
		return overwrite(path, write)
	}
	if _, err := os.Readlink(path); err == nil {
		if path, err = filepath.EvalSymlinks(path); err != nil {
			return err
		}
	}
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*"+Unfinished)
	if err != nil {
		return err
	}
	return finish(f, path, write)
}

func finish(f *os.File, path string, write func(io.Writer) error) error {
	w := bufio.NewWriterSize(f, 1<<16)
	err := write(w)
	if err == nil {
		err = w.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes changes of names in a folder durable: created, renamed and removed files.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Copy copies a file to a new one, whose content is durable when Copy returns. The new name is durable only
// after SyncDir.
func Copy(from, to string, mode fs.FileMode) error {
	r, err := os.Open(from)
	if err != nil {
		return err
	}
	defer r.Close()
	w, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return errors.Join(err, w.Sync(), w.Close())
}

// SyncData makes what was written to a file durable, and its size, but not its times.
func SyncData(f *os.File) error {
	for {
		err := system.SyncData(f)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("fdatasync of "+f.Name(), err)
		}
	}
}

// writeBehindBytes is the size of the pieces that [WriteBehind] passes to the disk.
const writeBehindBytes = 512 << 10

// WriteBehind is for a file that grows, after n bytes were written at an offset. It lets the disk begin to write
// the pieces that are complete now, and does not wait for it. So the next [SyncData] has little to write, and does not
// delay the writes to other files. It makes nothing durable.
func WriteBehind(f *os.File, offset, n int64) {
	start, end := offset&^(writeBehindBytes-1), (offset+n)&^(writeBehindBytes-1)
	if end > start {
		system.BeginWriting(f, start, end-start)
	}
}

// Name is that of a file of a numbered series, in the order of the numbers. No file has the number 0.
func Name(number uint64, suffix string) string { return fmt.Sprintf("%020d%s", number, suffix) }

// Number is the inverse of Name; false if a name is not of the series.
func Number(name, suffix string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != 20 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && n != 0
}
