//go:build distro

package distro

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// patience is how long one step may take in an emulator on a busy host.
const patience = 10 * time.Minute

// machine is an emulated machine. The test runs commands in it through qemu's guest agent, which needs no network.
type machine struct {
	t         *testing.T
	dir       string // shared by both machines
	name      string
	addr, web string // of the machine, and of its web container
	other     *machine
	hasClient bool // its second card is on the wire too, for a client outside the cluster
}

func (m *machine) file(suffix string) string { return filepath.Join(m.dir, m.name+"."+suffix) }

// makeDisk copies the image, runs the machine's scripts in it, and puts the files of kit into /root.
func (m *machine) makeDisk(image string, kit ...string) {
	m.t.Helper()
	const script = `cp --sparse=always "$IMAGE/disk.img" "$DISK"
		mkdir "$DISK.d"
		mount -o loop "$DISK" "$DISK.d"
		cp "$@" "$DISK.d/root"
		for script in both "$NAME"; do chroot "$DISK.d" sh -s <"testdata/$script.sh"; done
		umount "$DISK.d"`
	cmd := exec.CommandContext(m.t.Context(), "unshare", append([]string{"--mount", "sh", "-euc", script, "sh"}, kit...)...)
	cmd.Env = append(os.Environ(), "IMAGE="+image, "DISK="+m.file("disk"), "NAME="+m.name, "OTHER="+m.other.addr, "WEB="+m.web)
	if out, err := cmd.CombinedOutput(); err != nil {
		m.t.Fatalf("disk of %s: %v\n%s", m.name, err, out)
	}
}

// start switches the machine on. Its first card is at the hub; the second leads nowhere,
// unless the machine has a client.
func (m *machine) start(image string) {
	m.t.Helper()
	mac := "mac=02:00:00:00:0" + m.name
	wire := func(id string) string {
		return fmt.Sprintf("dgram,id=%s,local.type=unix,local.path=%s,remote.type=unix,remote.path=%s",
			id, m.file(id), filepath.Join(m.dir, hubSocket))
	}
	second := "hubport,id=second,hubid=0"
	if m.hasClient {
		second = wire("second")
	}
	// With norandmaps a program is at the same address each time, so qemu need not translate it again.
	cmd := exec.Command("qemu-system-x86_64", "-accel", "tcg", "-cpu", "max,la57=off,erms=off,fsrm=off", "-machine", "q35", "-m", "2048",
		"-nodefaults", "-no-user-config", "-display", "none", "-serial", "file:"+m.file("console"),
		"-kernel", filepath.Join(image, "vmlinuz"), "-initrd", filepath.Join(image, "initrd.img"),
		"-append", "root=/dev/vda console=ttyS0 quiet mitigations=off norandmaps no_timer_check systemd.default_timeout_start_sec=10min",
		"-netdev", wire("first"), "-device", "virtio-net-pci,netdev=first,addr=2,romfile=,"+mac+":01",
		"-netdev", second, "-device", "virtio-net-pci,netdev=second,addr=3,romfile=,"+mac+":02",
		"-drive", "if=virtio,format=raw,cache=unsafe,file="+m.file("disk"), "-device", "virtio-rng-pci",
		"-chardev", "socket,id=agent,server=on,wait=off,path="+m.file("agent"),
		"-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0")
	cmd.Stderr = m.t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() {
		if m.t.Failed() {
			out, err := m.try("varve status; systemctl --failed; journalctl -b -n 150 -u 'varve-*' -u web -u stranger")
			console, _ := os.ReadFile(m.file("console"))
			m.t.Logf("machine %s (%v):\n%s\nits console:\n%s", m.name, err, out, console[max(0, len(console)-3000):])
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

// guestAgent is a connection to qemu-ga.
type guestAgent struct {
	net.Conn
	in *bufio.Reader
}

// connect returns when the guest agent has answered, and so has dropped what is left of earlier connections.
func (m *machine) connect() (*guestAgent, error) {
	c, err := net.Dial("unix", m.file("agent"))
	if err != nil {
		return nil, err
	}
	g, id := &guestAgent{c, bufio.NewReader(c)}, rand.Int32()
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	_, err = fmt.Fprintf(c, "\xff"+`{"execute": "guest-sync-delimited", "arguments": {"id": %d}}`, id)
	for line := ""; err == nil && !strings.HasSuffix(line, fmt.Sprintf(" %d}\n", id)); {
		line, err = g.in.ReadString('\n')
	}
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("guest agent: %w", err)
	}
	return g, nil
}

func (g *guestAgent) call(command string, arguments, result any) error {
	_ = g.SetDeadline(time.Now().Add(time.Minute))
	if err := json.NewEncoder(g).Encode(map[string]any{"execute": command, "arguments": arguments}); err != nil {
		return err
	}
	line, err := g.in.ReadBytes('\n')
	if err != nil {
		return err
	}
	answer := struct{ Return, Error any }{Return: result}
	if err := json.Unmarshal(line, &answer); err != nil || answer.Error == nil {
		return err
	}
	return fmt.Errorf("%s: %v", command, answer.Error)
}

// try runs a shell script in the machine, and returns its output.
func (m *machine) try(script string) (string, error) {
	g, err := m.connect()
	if err != nil {
		return "", err
	}
	defer g.Close()
	var started struct{ PID int }
	arguments := map[string]any{"path": "/bin/sh", "arg": []string{"-c", "exec 2>&1; " + script}, "capture-output": true}
	if err := g.call("guest-exec", arguments, &started); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var status struct {
		Exited           bool
		Exitcode, Signal int
		Output           []byte `json:"out-data"`
	}
	var lost error
	running := testwait.PollEvery(ctx, time.Second, func(context.Context) error {
		lost = g.call("guest-exec-status", map[string]int{"pid": started.PID}, &status)
		if lost == nil && !status.Exited {
			return errors.New("the script has not ended")
		}
		return nil
	})
	if err := errors.Join(running, lost); err != nil {
		return "", err
	}
	if status.Exitcode != 0 || status.Signal != 0 {
		return string(status.Output), fmt.Errorf("exit code %d, signal %d", status.Exitcode, status.Signal)
	}
	return strings.TrimSpace(string(status.Output)), nil
}

// run is try for a script that must succeed.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try("set -e; " + script)
	if err != nil {
		m.t.Fatalf("%s: %s: %v\n%s", m.name, script, err, out)
	}
	return out
}

// await repeats a script until it succeeds.
func (m *machine) await(script string) (out string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	err := testwait.PollEvery(ctx, 5*time.Second, func(context.Context) (err error) {
		out, err = m.try("set -e; " + script)
		return err
	})
	if err != nil {
		m.t.Fatalf("%s: waited in vain for: %s: %v\n%s", m.name, script, err, out)
	}
	return out
}

// reboot returns when the machine runs again.
func (m *machine) reboot() {
	m.t.Helper()
	const bootID = "/proc/sys/kernel/random/boot_id"
	before := m.run("cat " + bootID + "; systemd-run -q --on-active=2 --timer-property=AccuracySec=1 systemctl reboot")
	m.await("! grep -q " + before + " " + bootID)
}
