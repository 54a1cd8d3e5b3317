package dns

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// After each loss, with and without a running agent, packets must do what they did before.
func TestLosses(t *testing.T) {
	t.Parallel()
	testns.NeedTCX(t)
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cgroup.Close() })
	w := newResolvers(t, "--drift-interval", "200ms", "--sockops-enable", "--cgroup-root", cgroup.Path())
	api, visitor := w.add("default/api", "app", "api"), w.add("default/visitor", "app", "visitor")
	w.pages(api.NS)
	w.pages(w.node)
	w.echo(api.NS, 443)
	w.echo(w.node, 443)
	w.apply("losses.yaml")
	service := exec.CommandContext(t.Context(), binary, "service", "apply", "--socket", filepath.Join(w.dir, "varve.sock"), "-")
	service.Stdin = strings.NewReader(`{apiVersion: v1, kind: Service, metadata: {name: api},
  spec: {type: NodePort, clusterIP: 10.96.0.10, selector: {app: api}, ports: [{port: 443, nodePort: 30443}]}}`)
	if out, err := service.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	w.resolves(w.client, outsideAddr[0], "n1.domain.com", site(1))

	root := filepath.Join(w.dir, "bpf")
	var pins []string
	remove := func(patterns ...string) func() error {
		return func() (err error) {
			for _, pattern := range patterns {
				paths, _ := filepath.Glob(filepath.Join(w.dir, pattern))
				if len(paths) == 0 {
					return fmt.Errorf("%s: %w", pattern, fs.ErrNotExist)
				}
				for _, path := range paths {
					err = errors.Join(err, os.RemoveAll(path))
				}
			}
			return err
		}
	}
	allPins := []string{"bpf/v[0-9]*", "bpf/head", "bpf/owner_*"}
	unmount := func() error { return unix.Unmount(root, unix.MNT_DETACH) }
	mountOver := func() error {
		t.Cleanup(func() { _ = unmount() })
		return unix.Mount("bpffs", root, "bpf", 0, "")
	}
	web := w.browser(visitor.NS, false)
	request := func(path, want string) error {
		defer web.CloseIdleConnections()
		if got, err := get(web, "GET", api.addr[0], path); err != nil || !strings.HasPrefix(got, want) {
			return errors.Join(fmt.Errorf("%s: got %q, want %s", path, got, want), err)
		}
		return nil
	}
	web.Timeout = time.Second
	name := 1
	features := map[string]func() error{
		"a new name": func() error {
			name = 2 + name%200
			_, err := w.client.Output(t.Context(), "dig", "-r", "+tries=1", "+time=1",
				"@"+outsideAddr[0].String(), fmt.Sprintf("n%d.domain.com", name))
			if err != nil {
				return err
			}
			return w.client.ExchangeTCP(addrPort(site(name)[0]), time.Second)
		},
		"a learned address":  func() error { return w.client.ExchangeTCP(addrPort(site(1)[0]), time.Second) },
		"an unknown address": func() error { return closed(w.client, site(299)[0]) },
		"HTTP rules":         func() error { return errors.Join(request("/public", "200"), request("/secret", "403")) },
		"a node port":        func() error { return w.outside.ExchangeTCP(netip.AddrPortFrom(nodeAddr[0], 30443), time.Second) },
		"a service":          func() error { return visitor.ExchangeTCP(netip.MustParseAddrPort("10.96.0.10:443"), time.Second) },
		"the node's policy": func() error {
			if err := w.outside.ExchangeTCP(addrPort(nodeAddr[0]), time.Second); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(t.Context(), silence)
			defer cancel()
			c, err := w.outside.DialTCP(ctx, netip.AddrPortFrom(nodeAddr[0], 8080))
			if err == nil {
				return errors.Join(errors.New("port 8080 is open"), c.Close())
			}
			return nil
		},
		"the pins": func() (err error) {
			for _, path := range pins {
				_, missing := os.Lstat(path)
				err = errors.Join(err, missing)
			}
			return err
		},
		"the sockets": func() error {
			proxy := proxy.NewLinkClient(filepath.Join(w.dir, "dns.sock"))
			defer proxy.Close()
			_, err := proxy.Status(t.Context())
			return errors.Join(err,
				exec.CommandContext(t.Context(), binary, "endpoint", "list", "--socket", filepath.Join(w.dir, "varve.sock")).Run())
		},
	}
	works := func(after string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var all sync.WaitGroup
		for feature, try := range features {
			all.Go(func() {
				if err := testwait.Poll(ctx, func(context.Context) error { return try() }); err != nil {
					t.Errorf("%s, %s: %v", after, feature, err)
				}
			})
		}
		if all.Wait(); t.Failed() {
			t.FailNow()
		}
		w.equal()
	}
	works("before a loss")
	for _, pattern := range []string{"head", "owner_*", "v*/maps/*", "v*/links/*", "v*/sockets/*"} {
		paths, _ := filepath.Glob(filepath.Join(root, pattern))
		pins = append(pins, paths...)
		if len(paths) == 0 {
			t.Fatalf("no pin matches %s", pattern)
		}
	}

	const running, stopped = true, false
	for _, c := range []struct {
		lost  string
		agent bool
		lose  func() error
	}{
		{"all pins", stopped, remove(allPins...)},
		{"all pins", running, func() error { // the agent must not repair them while they are removed
			return errors.Join(unix.Kill(w.agent.PID(), unix.SIGSTOP), remove(allPins...)(), unix.Kill(w.agent.PID(), unix.SIGCONT))
		}},
		{"single maps", stopped, remove("bpf/v*/maps/proxy", "bpf/v*/maps/ipcache", "bpf/v*/maps/generations")},
		{"the links", stopped, remove("bpf/v*/links/*", "bpf/v*/sockets/*")},
		{"the bpffs", running, unmount},
		{"the bpffs", stopped, unmount},
		{"the sockets", running, remove("*.sock")},
		{"the proxy's socket", stopped, remove("dns.sock")},
		{"all pins and their ids", stopped, remove(append(allPins, "state/pins.json")...)},
		{"the proxy and its journal", stopped, func() error { w.killProxy(); return remove("state/dns/journal")() }},
		{"the bpffs, below another", stopped, mountOver},
	} {
		if c.agent == stopped {
			w.agent.Kill()
		}
		w.Must(c.lose())
		if c.agent == stopped {
			w.start()
		}
		works(fmt.Sprintf("lost %s (the agent runs: %t)", c.lost, c.agent))
	}
}
