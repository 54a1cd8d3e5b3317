//go:build !unit

package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/log"
)

// If the disk becomes full in spite of the limit, the node stops with ErrNoSpace. Nothing
// panics, and no acknowledged event is lost.
func TestDiskFull(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=24m"); err != nil {
		t.Fatalf("mount a small file system (the tests run as root): %v", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	c := testConfig(filepath.Join(dir, "log"))
	l := open(t, c)
	acked := 0
	var err error
	for err == nil {
		e := namespaceSet("a", "")
		e.Actor.Name = strings.Repeat("x", 100<<10)
		if _, err = l.Append(t.Context(), e); err == nil {
			acked++
		}
	}
	// Nothing stops if the last append filled the disk exactly, so that the next one cannot
	// write a byte.
	if !errors.Is(err, log.ErrNoSpace) || (l.Err() != nil && !errors.Is(l.Err(), log.ErrNoSpace)) {
		t.Errorf("error %v; Err %v", err, l.Err())
	}
	if err := l.Close(t.Context()); err != nil {
		t.Logf("Close: %v", err)
	}
	// The log does not start on a full disk. It starts when there is space again.
	ballast := filepath.Join(dir, "ballast")
	if err := fillUp(ballast); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	if full, err := Open(t.Context(), c); err == nil {
		full.Close(t.Context())
	} else if !errors.Is(err, log.ErrNoSpace) {
		t.Errorf("on a full disk: %v", err)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_REMOUNT, "size=200m"); err != nil {
		t.Fatal(err)
	}
	l = open(t, c)
	if head, _ := l.Head(); head < log.Revision(acked) || acked == 0 {
		t.Errorf("head %d, %d events were acknowledged", head, acked)
	}
	if err := l.Verify(t.Context(), 1); err != nil {
		t.Error(err)
	}
	closeLog(t, l)
}

func fillUp(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return err
		}
	}
}
