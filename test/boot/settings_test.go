package boot

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/netns"
)

func TestBootWithWrongSettings(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	s := &site{role: role{voters: 1}, binary: binary, dir: t.TempDir()}
	t.Cleanup(func() { s.close(t) })
	s.open(t)
	file := filepath.Join(s.dir, "wrong.yaml")
	pins := filepath.Join(s.node.Dir, "bpf")
	places := "socket: " + s.node.Socket() + "\nstate-dir: " + s.node.State() + "\nbpf-root: " + pins + "\n"

	for _, c := range []struct {
		name, text, variable string
		args                 []string
		says                 string
	}{
		{name: "key", text: "log-lvel: info\n" + places, says: "log-lvel"},
		{name: "key of the directory", text: strings.Replace(places, "state-dir", "state-dri", 1), says: "state-dri"},
		{name: "syntax", text: "mtu: [\n" + places, says: "wrong.yaml"},
		{name: "range", text: "mtu: 1\n" + places, says: "mtu: 1"},
		{name: "combination", text: "encrypt-node: true\n" + places, says: "--enable-ipsec"},
		{name: "variable", text: places, variable: "VARVE_MTU=large", says: "VARVE_MTU"},
		{name: "flag", text: places, args: []string{"--no-such-flag"}, says: "no-such-flag"},
		{name: "no file", args: []string{"--state-dir", s.node.State(), "--bpf-root", pins}, says: "no such file"},
		{name: "map", text: "bpf-map-max: [nosuch=5]\n" + places, says: "nosuch"},
		{name: "name of a recorder", text: "node-name: '" + recorded.Node + "'\n" + places, says: "recorder"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s.powerOff(t)
			must(t, os.RemoveAll(file))
			if c.text != "" {
				must(t, os.WriteFile(file, []byte(c.text), 0o600))
			}
			args := slices.Concat([]string{"agent"}, c.args, []string{"--config", file})
			s.node.Agent, err = netns.StartWithEnv(s.node.NS, strings.Fields(c.variable), binary, args...)
			must(t, err)
			<-s.node.Agent.Ended
			if said := s.node.Agent.Log(); s.node.Agent.Cmd.ProcessState.Success() || !strings.Contains(said, c.says) {
				t.Errorf("the agent says %q, want an error with %q", said, c.says)
			}
			s.wantClosedPort(t)
		})
	}

	must(t, s.node.Start()) // the mistake is corrected, without a boot
	s.wantRecovery(t)
	s.allowPorts(t, deniedPort)
	must(t, s.dial(deniedPort, *patience))
}
