package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/tests3"
	"github.com/varve-net/varve/internal/x/netns"
)

// withS3 makes a cluster with a machine that is an S3 server. The varve of the other machines uses it; varve is its path.
func withS3(t *testing.T) (_ *testCluster, varve string) {
	return withEndpoint(t, func(ns *netns.NS, address string) { tests3.Start(t, ns, address) })
}

// withEndpoint is like withS3, but serve starts the server.
func withEndpoint(t *testing.T, serve func(ns *netns.NS, address string)) (_ *testCluster, varve string) {
	varve = filepath.Join(t.TempDir(), "varve")
	w := newClusterOf(t, varve)
	server := w.AddMachine("s3")
	address := netip.AddrPortFrom(server.Addr, 9000).String()
	serve(server.NS, address)
	script := "#!/bin/sh\n"
	for name, value := range tests3.Env("http://" + address) {
		script += fmt.Sprintf("export %s='%s'\n", name, value)
	}
	// Another process writes the script. If this one had it open while another test forks, it could not be run.
	w.Exec(server.NS, "sh", "-c", `printf '%sexec %s "$@"\n' "$1" "$2" >"$3" && chmod +x "$3"`, "sh", script, binary, varve)
	return w, varve
}

// All machines die, and one with the name and the address of the first continues their history.
func TestHistoryOutlivesAllMachines(t *testing.T) {
	t.Parallel()
	const archive = "s3://" + tests3.Bucket + "/prod"
	flags := []string{"--archive", archive, "--archive-interval", "200ms"}
	w, _ := withS3(t)
	n1 := w.machine("n1")
	w.Start(n1, flags...)
	n2 := w.join("n2", flags...)
	archived := func(m *testcluster.Machine, policy string) {
		t.Helper()
		w.apply(m, policy)
		w.Eventually("policy "+policy+" in the archive", func(ctx context.Context) error {
			_, err := m.Varve(ctx, "--log", archive, "policy", "get", policy)
			return err
		})
	}
	first := w.run(n1, "web")
	head := strings.TrimSpace(w.Varve(n1, "log", "head"))
	archived(n2, "last")
	n2.Agent.Kill()
	n1.Agent.Kill()
	w.Varve(n1, "cleanup", "--yes", "--state-dir", n1.State(), "--bpf-root", filepath.Join(n1.Dir, "bpf"))
	// The new machine has crashed in earlier attempts: before it wrote its identity, and while it made its log.
	w.Must(errors.Join(os.RemoveAll(n1.State()), os.MkdirAll(filepath.Join(n1.State(), "log", "wal"), 0o750),
		os.MkdirAll(filepath.Join(n1.State(), "log.new", "wal"), 0o750)))
	w.Varve(n1, "audit", "verify", "--log", archive, "--witness", head)

	w.Start(n1, flags...)
	w.Varve(n1, "policy", "get", "last")
	if nodes := w.Varve(n1, "node", "list"); !regexp.MustCompile(`n2 +left`).MatchString(nodes) {
		t.Errorf("a dead machine is still a node:\n%s", nodes)
	}
	if again := w.run(n1, "web"); again.addrs[0] != first.addrs[0] {
		t.Errorf("the address %s of the dead machine's container is not free: the new one has %s", first.addrs[0], again.addrs[0])
	}
	archived(n1, "after")
	w.Varve(n1, "log", "verify", "--log", archive)
	w.Prints(n1, "audit reach --to 10.0.0.0/8 --at 2 -o csv --log "+archive, "varvehead1")
	w.Varve(n1, "log", "verify", "--log", archive, "--witness", head)
	if events := w.Varve(n1, "log", "read", "--log", archive); !strings.Contains(events, "cluster-recovered") {
		t.Errorf("the archive does not record the new epoch:\n%s", events)
	}
	w.Eventually("a good check", func(ctx context.Context) error {
		if out, err := n1.Varve(ctx, "status", "-o", "wide"); !strings.Contains(out, "has the log up to revision") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}

// Only the first node of a new cluster needs the archive's answer, and the boot of its machine does not wait for it.
func TestBootDoesNotWaitForTheArchive(t *testing.T) {
	t.Parallel()
	const archive = "--archive=s3://" + tests3.Bucket + "/prod"
	var hanging net.Listener // the kernel takes its connections, and nobody answers
	w, varve := withEndpoint(t, func(ns *netns.NS, address string) {
		if err := ns.Do(func() (err error) {
			hanging, err = new(net.ListenConfig).Listen(t.Context(), "tcp", address)
			return err
		}); err != nil {
			t.Fatal(err)
		}
	})
	defer hanging.Close()
	n1, fresh := w.machine("n1"), w.machine("fresh")
	w.Start(n1)
	n1.Agent.Stop()
	w.Start(n1, archive) // it has a log
	n2 := w.join("n2", archive)
	w.apply(n2, "while-it-hangs")
	w.run(n1, "web")
	failed := regexp.MustCompile(`archive +FAILED .*s3://audit/prod`)
	if out, _ := n1.Varve(t.Context(), "status", "-o", "wide"); !failed.MatchString(out) {
		t.Errorf("the check does not fail:\n%s", out)
	}

	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "n")})
	w.Must(err)
	defer systemd.Close()
	fresh.Binary = filepath.Join(t.TempDir(), "varve")
	if _, err := fresh.NS.Output(t.Context(), "sh", "-c",
		`printf '#!/bin/sh\nNOTIFY_SOCKET=%s exec %s "$@"\n' "$1" "$2" >"$3" && chmod +x "$3"`,
		"sh", systemd.LocalAddr().String(), varve, fresh.Binary); err != nil {
		t.Fatal(err)
	}
	w.Must(fresh.Start(archive), systemd.SetReadDeadline(time.Now().Add(time.Minute)))
	message := make([]byte, 64)
	if n, err := systemd.Read(message); err != nil || string(message[:n]) != "READY=1" {
		t.Errorf("the boot waits for a first node: %q, %v", message[:n], err)
	}

	w.Must(hanging.Close()) // from now on the server refuses connections
	n2.Agent.Stop()
	w.Start(n2, archive)
	w.apply(n2, "while-it-refuses")
	w.Eventually("the first node says why it waits", func(ctx context.Context) error {
		if said := fresh.Agent.Log(); !strings.Contains(said, "waits until it can read the archive") {
			return fmt.Errorf("it says: %s", said)
		}
		// Scripts wait for another exit code than that of a missing agent.
		out, err := fresh.Varve(ctx, "status", "-o", "wide")
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok || exit.ExitCode() != 3 || !strings.Contains(out, "waits until it can read the archive") {
			return fmt.Errorf("its status is %q, %w", out, err)
		}
		return nil
	})
}

func TestFollowerGoesOnAtAnotherNode(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, worker := w.nodes[0], w.join("w1", "--voter=false")
	credential, dir := filepath.Join(t.TempDir(), "auditor.pem"), t.TempDir()
	w.Varve(n1, "certificate", "create", "auditor", "--role", "reader", "-o", credential)
	w.equal()
	n1.Agent.Stop()
	follower, err := netns.Start(n1.NS, "env", "VARVE_CREDENTIAL="+credential, binary,
		"log", "follow", dir, "--server", worker.Addr.String()+","+n1.Addr.String())
	w.Must(err)
	defer follower.Kill()
	w.Eventually("the worker is followed", func(context.Context) error {
		if said := follower.Log(); !strings.Contains(said, "following node w1") {
			return fmt.Errorf("it says: %s", said)
		}
		return nil
	})
	worker.Agent.Kill()
	w.Start(n1)
	w.apply(n1, "later")
	out, err := n1.NS.Output(t.Context(), "env", "VARVE_CREDENTIAL="+credential,
		binary, "log", "tail", "--server", worker.Addr.String()+","+n1.Addr.String())
	if err != nil || !strings.Contains(out, "/later") {
		t.Errorf("a tail with a dead server and a live one: %s, %v", out, err)
	}
	w.Eventually("the policy in the copy", func(ctx context.Context) error {
		if _, err := n1.Varve(ctx, "--log", dir, "policy", "get", "later"); err != nil {
			return fmt.Errorf("%w: %s", err, follower.Log())
		}
		return nil
	})
}
