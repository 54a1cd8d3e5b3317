package limits

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// A real agent enforces a group of 32,768 ranges. The group can be read, applied again, and restored from a snapshot.
func TestAgentWithAFullGroup(t *testing.T) {
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine
	m, outside := k.AddMachine(node), k.AddMachine("outside")
	k.Start(m, "--dns-proxy=off", "--bpf-lb-sock=false")
	client, _ := k.ConnectByAPI(m, "client", map[string]string{"app": "client"})
	k.EchoTCP(outside.NS, 80, outside.Addr)
	server := netip.AddrPortFrom(outside.Addr, 80)
	varve := func(want string, args ...string) string {
		t.Helper()
		out := k.Varve(m, args...)
		if !strings.Contains(out, want) {
			t.Fatalf("varve %q: no %q in %.500s", args, want, out)
		}
		return out
	}
	apply := func(want, text string) {
		t.Helper()
		path := k.File("group.yaml", text)
		varve("is valid", "policy", "validate", "--offline", path)
		varve(want, "policy", "apply", path)
	}
	passes := func() {
		t.Helper()
		testwait.Until(t, "a connection to the last range", func(context.Context) error { return client.ExchangeTCP(server, 5*time.Second) })
	}

	apply("ccg/g created", group(32768, func(i int) string {
		if i == 32767 {
			return outside.Addr.String() + "/32"
		}
		return hostRange(i)
	}))
	passes()
	apply("ccg/g unchanged", varve("use: partners", "policy", "get", "ccg/g", "-o", "yaml"))
	snapshot := filepath.Join(k.Dir, "snapshot")
	varve("", "snapshot", "save", "--file", snapshot)

	apply("ccg/g configured", group(32768, hostRange))
	if client.ExchangeTCP(server, 300*time.Millisecond) == nil {
		t.Error("a connection passes to a range that the group has lost")
	}
	varve("", "snapshot", "restore", snapshot)
	passes()
}
