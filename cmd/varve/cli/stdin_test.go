package cli

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/input"
)

func TestDashIsStandardInput(t *testing.T) {
	stored := storePast(t).late
	export := varve(t, nil, "", "log", "export", "--log", stored).stdout
	snapshot := varve(t, nil, "", "snapshot", "save", "--log", stored, "--log-node", "alpha").stdout
	t.Setenv("VARVE_SOCKET", startFakeAgent(t).socket)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	defer func(run func(context.Context, node.Config) error) { runAgent = run }(runAgent)
	runAgent = func(_ context.Context, c node.Config) error { return errors.New("zone " + c.Zone) }
	const once = "standard input can be read only once"
	for _, tt := range []struct {
		line, stdin string
		code        int
		want        string
	}{
		{"namespace list --log -", export, exit.Yes, "shop"},
		{"log verify --log -", export, exit.Yes, "intact"},
		{"snapshot inspect -", snapshot, exit.Yes, "intact"},
		{"snapshot inspect -", "no snapshot", exit.No, "varve: stdin: "},
		{"snapshot restore - --unverified --state-dir " + t.TempDir(), snapshot, exit.Yes, "node alpha"},
		{"agent --config -", "zone: east", exit.Failure, "zone east"},
		{"agent --config -", strings.Repeat("#", input.MaxBytes+2), exit.Usage, "config: stdin: "},
		{"clustermesh connect -f -", "[", exit.Failure, "varve: -: "},
		{"migrate check --kubeconfig -", "[", exit.Failure, "stdin"},
		{"migrate check --values - -f -", "{}", exit.Usage, once},
		{"policy apply - -", storedPolicy, exit.Usage, once},
		{"log verify --log - --witness -", export, exit.Usage, once},
		{"audit why --from web --to db --port 80 --log - --other west=-", export, exit.Usage, once},
	} {
		got := varve(t, nil, tt.stdin, strings.Fields(tt.line)...)
		if got.code != tt.code || !strings.Contains(got.stdout+got.stderr, tt.want) {
			t.Errorf("%s: %+v; want exit code %d and %q", tt.line, got, tt.code, tt.want)
		}
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("temporary files: %v, %v", left, err)
	}
}
