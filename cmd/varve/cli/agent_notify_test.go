package cli

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/node"
)

func TestSystemdIsToldWhenPolicyHolds(t *testing.T) {
	for name, report := range map[string]func(node.Config){
		"a node that is ready":          func(c node.Config) { close(c.Ready) },
		"a node that needs the network": func(c node.Config) { c.Waits() },
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "n")
			systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
			if err != nil {
				t.Fatal(err)
			}
			defer systemd.Close()
			t.Setenv("NOTIFY_SOCKET", path)
			read := func(wait time.Duration) string {
				buf := make([]byte, 64)
				_ = systemd.SetReadDeadline(time.Now().Add(wait))
				n, _ := systemd.Read(buf)
				return string(buf[:max(n, 0)])
			}
			var got string
			defer func(run func(context.Context, node.Config) error) { runAgent = run }(runAgent)
			runAgent = func(_ context.Context, c node.Config) error {
				if said := read(100 * time.Millisecond); said != "" {
					t.Errorf("systemd got %q before the agent was ready", said)
				}
				report(c)
				got = read(time.Minute)
				return nil
			}
			result := varve(t, nil, "", "agent", "--config", os.DevNull, "--state-dir", t.TempDir())
			if got != "READY=1" {
				t.Errorf("systemd got %q, want READY=1: %+v", got, result)
			}
		})
	}
}
