// Command init is the first program on a test machine. It mounts the usual file systems, loads the kernel
// modules, runs the test binaries one after the other, and switches the machine off.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/test/vm/guest"
	"github.com/varve-net/varve/test/vm/wire"
)

func main() {
	// The machine must switch off even after an error, since the host waits for that.
	defer func() { _ = unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF) }()
	if err := guest.MountAll(); err != nil {
		fmt.Println("init:", err)
		return
	}
	port, err := guest.OpenPort()
	if err != nil {
		fmt.Println("init:", err)
		return
	}
	if err := run(context.Background(), port); err != nil {
		io.WriteString(port, wire.Message{Kind: wire.Broke, Text: err.Error()}.Line())
	} else {
		io.WriteString(port, wire.Message{Kind: wire.Done}.Line())
	}
	_ = drain(port)
}

// drain waits until the host has received all written data.
func drain(f *os.File) error { return unix.IoctlSetInt(int(f.Fd()), unix.TCSBRK, 1) }

func run(ctx context.Context, port io.Writer) error {
	if err := guest.LoadModules(); err != nil {
		return err
	}
	if err := loopbackUp(); err != nil {
		return err
	}
	// The limits that systemd sets. The kernel's own hard limit is 4,096.
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 1024, Max: 512 << 10}); err != nil {
		return fmt.Errorf("limit of open files: %w", err)
	}
	plan, err := readPlan()
	if err != nil {
		return err
	}
	for _, job := range plan.Jobs {
		if err := test(ctx, port, job, plan.Timeout); err != nil {
			return err
		}
	}
	return nil
}

func loopbackUp() error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer h.Close()
	lo, err := h.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("loopback: %w", err)
	}
	return h.LinkSetUp(lo)
}

func readPlan() (plan wire.Plan, err error) {
	data, err := os.ReadFile(wire.PlanFile)
	if err != nil {
		return plan, err
	}
	if err := json.Unmarshal(data, &plan); err != nil {
		return plan, fmt.Errorf("%s: %w", wire.PlanFile, err)
	}
	return plan, nil
}

// test runs one test binary. Failed tests are not an error here.
func test(ctx context.Context, port io.Writer, job wire.Job, timeout time.Duration) error {
	if _, err := io.WriteString(port, wire.Message{Kind: wire.Start, Package: job.Package}.Line()); err != nil {
		return err
	}
	dir := filepath.Join("/src", job.Package)
	args := append([]string{"-test.v=test2json", "-test.timeout=" + timeout.String()}, job.Args...)
	if job.Program {
		args = job.Args
	}
	cmd := exec.CommandContext(ctx, filepath.Join(dir, "test"), args...)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=/bin", "HOME=/tmp", "TMPDIR=/tmp", testbin.Env + "=/bin/varve", fmt.Sprintf("GOMAXPROCS=%d", runtime.NumCPU())}
	cmd.Stdout, cmd.Stderr = port, port
	started := time.Now()
	err := cmd.Run()
	end := wire.Message{Kind: wire.End, Package: job.Package, Took: time.Since(started).Round(10 * time.Millisecond)}
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		end.Code = max(exit.ExitCode(), 1)
	} else if err != nil {
		return fmt.Errorf("tests of %s: %w", job.Package, err)
	}
	// Begin a new line, since a killed binary may not have ended its last one.
	_, err = io.WriteString(port, "\n"+end.Line())
	return err
}
