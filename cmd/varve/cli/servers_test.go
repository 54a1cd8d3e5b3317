package cli

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// closedPort returns an address of this machine that refuses connections.
func closedPort(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn.LocalAddr().String() // in use, so that no other test listens there
}

func TestSeveralServers(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	f := everything(t)
	authority, err := trust.NewAuthority()
	must(t, err)
	dead, gone, live := closedPort(t), closedPort(t), f.listen(t, authority)
	says(t, exit.Yes, "added", string(bundle(t, authority, "anna")), "context",
		"add", "prod", "--server", dead, "--server", live+", "+dead, "--credential", "-")
	says(t, exit.Yes, "commands now use "+dead+","+live+"\n", "", "context", "use", "prod")
	saved, err := os.ReadFile(filepath.Join(home, "varve", "config.yaml"))
	must(t, err)
	if !strings.Contains(string(saved), "server: "+dead+","+live+"\n") { // older releases refuse a list or another field
		t.Errorf("the file of contexts has:\n%s", saved)
	}

	refused := ": connection refused"
	hint := "; does an agent run there, and do firewalls let its port through?\n"
	for _, c := range []struct {
		line   string
		code   int
		stderr string
	}{
		{"policy list", exit.Yes, "varve: warning: server " + dead + refused + "\nvarve: using server " + live + "\n"},
		{"policy list --server " + live + "," + live, exit.Yes, ""},
		{"policy list --server " + dead + " --server " + gone, exit.Failure,
			"varve: " + dead + refused + hint + "varve: " + gone + refused + hint + "varve: no server can answer\n"},
		{"policy list --server " + live + ",", exit.Usage, "varve: --server: address \"\": is not HOST or HOST:PORT\n"},
		{"bpf ipcache list --server " + live + "," + dead, exit.Yes, "varve: using server " + live + "\n"},
		{"node hand-over", exit.Usage,
			"varve: ClusterService/HandOver acts on one node, but several servers are given; give only that node, as with --server HOST\n"},
	} {
		got := varve(t, nil, "", strings.Fields(c.line)...)
		if got.code != c.code || got.stderr != c.stderr {
			t.Errorf("varve %s: %+v; want code %d and %q", c.line, got, c.code, c.stderr)
		}
	}
}

func TestCommandsOfOneNodeExist(t *testing.T) {
	root := newApp(nil, nil, nil).root()
	for _, name := range commandsOfOneNode {
		cmd, _, err := root.Find(strings.Fields(name))
		if err != nil || commandName(cmd) != name {
			t.Errorf("%q is no command", name)
		}
	}
}

func TestAnOldServerIsSkipped(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	authority, err := trust.NewAuthority()
	must(t, err)
	current, earlier := everything(t), everything(t)
	earlier.handler = earlier.routes
	earlier.on(varvev1connect.AgentServiceStatusProcedure, &varvev1.StatusResponse{Version: "v0.1.0"})
	old, live := earlier.listen(t, authority), current.listen(t, authority)
	says(t, exit.Yes, "added", string(bundle(t, authority, "anna")), "context", "add", "prod", "--server", old, "--credential", "-")

	const refusal = `the agent (version "v0.1.0") is older than release`
	for _, command := range []string{"policy list", "policy delete np/default/web", "ui"} {
		says(t, exit.Failure, "varve: "+refusal, "", strings.Fields(command+" --context prod")...)
	}
	says(t, exit.Failure, "warning: waiting for a newer agent: "+refusal, "", "status", "--wait=300ms", "--context", "prod")
	says(t, exit.Yes, "warning: server "+old+": "+refusal, "", "policy", "list", "--context", "prod", "--server", old+","+live)
}
