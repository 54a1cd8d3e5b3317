package faults

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// disk is an image file with ext4, mounted at the node's state directory.
type disk struct {
	n     *node
	image string
}

func (n *node) disk(size int64) *disk {
	n.Helper()
	d := &disk{n, filepath.Join(n.dir, "disk")}
	f, err := os.Create(d.image)
	n.Must(err)
	n.Must(f.Truncate(size))
	f.Close()
	d.run("mkfs.ext4", "-q", "-F", d.image)
	n.Must(os.MkdirAll(n.state, 0o750))
	d.mount()
	// Unmount lazily, since after a failed test an agent may still run.
	n.Cleanup(func() { _ = unix.Unmount(n.state, unix.MNT_DETACH) })
	return d
}

func (d *disk) run(command string, args ...string) {
	d.n.Helper()
	cmd := exec.Command(command, args...)
	cmd.Env = append(os.Environ(), "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	if cmd.Err != nil { // not found with the changed PATH above
		cmd.Path, cmd.Err = "/usr/sbin/"+command, nil
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		d.n.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func (d *disk) mount() { d.n.Helper(); d.run("mount", "-o", "loop", d.image, d.n.state) }

// fail makes the file system read-only while files are open. ext4 does that itself after an error of the disk
// (errors=remount-ro).
func (d *disk) fail() { d.n.Helper(); d.run("mount", "-o", "remount,abort", d.n.state) }

// repair mounts a copy of the image. The failed file system may still be mounted in the mount namespace of another
// test. With the same image, mount would reuse that file system, which is read-only.
func (d *disk) repair() {
	d.n.Helper()
	d.run("umount", d.n.state)
	d.run("cp", "--sparse=always", d.image, d.image+".repaired")
	d.image += ".repaired"
	d.mount()
}

// The disk becomes read-only while an agent runs. The next append must fail, and the status must name
// the disk. Policies must stay in force. After the repair, all acknowledged
// events must be there.
func TestDiskGoesReadOnly(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	d := n.disk(256 * mib)
	a := n.start()
	tr := n.traffic()
	acked := n.appendMany("before", 20)
	d.fail()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if rev, err := n.append(ctx, "during"); err == nil {
		t.Errorf("acknowledged at revision %d on a disk that takes nothing", rev)
	} else if ctx.Err() != nil {
		t.Errorf("no answer: %v\n%s", err, a.Log())
	}
	n.waits(n.state + " is on a read-only file system")
	tr.goesOn("disk read-only")
	a.Kill()
	a = n.launch()
	n.waits(n.state + " is on a read-only file system")
	tr.goesOn("a second start")

	d.repair()
	if !n.up(a) {
		t.Fatalf("the agent has ended:\n%s", a.Log())
	}
	if err := n.holds(acked); err != nil {
		t.Errorf("on the repaired disk: %v", err)
	}
	maps.Copy(acked, n.appendMany("after", 5))
	if err := n.holds(acked); err != nil {
		t.Error(err)
	}
	tr.goesOn("disk repaired")
	if c := n.check("log"); !c.Ok || strings.Contains(c.Message, "read-only") {
		t.Errorf("check log: ok=%v, %s", c.Ok, c.Message)
	}
}
