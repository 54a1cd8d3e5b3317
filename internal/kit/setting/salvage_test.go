package setting

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestSalvage(t *testing.T) {
	for _, c := range []struct{ args, variable, text, want string }{
		{want: "/default"},
		{text: "log-lvel: info\nstate-dir: /a", want: "/a"},
		{text: "mtu: 1\nmtu: 2\nstate-dir:\n  '/a, b'", want: "/a, b"},
		{text: "mtu: [\r\n# old, state-dir: /old\r\nstate-dir: \"/a b\" # here\r\n", want: "/a b"},
		{text: "mtu: 1\n\tstate-dir: /a", want: "/a"},
		{text: "node-name: \xe4\nstate-dir: /a", want: "/a"},
		{text: `{"mtu": 1, "state-dir": "/a"`, want: "/a"},
		{text: "agent:\n  state-dir: /a", want: "/a"},
		{text: "mtu: 1\nstate-dir /a", want: "/a"},
		{text: "state-dir=/a", want: "/a"},
		{text: "stateDir: /a", want: "/a"},
		{text: "state-dri: /b\nstate-dir: /a", want: "/a"},
		{text: "state-dir:\nmtu: 1", want: "/default"},
		{text: "stage-dir: /other\ncni-dir: /other", want: "/default"},
		{variable: "/v", text: "state-dir: /a", want: "/v"},
		{args: "--unknown --state-dir /x --state-dir=/f", variable: "/v", want: "/f"},
		{args: "-state_dir /f", text: "state-dir: /a", want: "/f"},
		{args: "--state-dir --unknown", text: "state-dir: /a", want: "/a"},
	} {
		path := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("VARVE_STATE_DIR", c.variable)
		flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
		flags.String(FileFlag, "", "")
		flags.String("state-dir", "/default", "")
		flags.String("stage-dir", "", "")
		args := append(strings.Fields(c.args), "--config", path)
		if got := Salvage(flags, args, "state-dir"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
