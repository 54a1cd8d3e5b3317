//go:build !unit

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/log"
)

func TestFactsOpenOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprint("size=", os.Getpagesize())); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	l := newUnreliable(t)
	for range os.Getpagesize() / 20 { // each start writes 20 bytes
		start(t, l, dir).kill(t)
	}
	p := start(t, l, dir)
	defer p.kill(t)
	if _, err := p.Append(t.Context(), "test", endpointEvent("a", 1, "web")); !errors.Is(err, log.ErrNoSpace) {
		t.Errorf("without numbers of its own: %v", err)
	}
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT, "size=4m"); err != nil {
		t.Fatal(err)
	}
	p.must(t, endpointEvent("a", 1, "web"))
}
