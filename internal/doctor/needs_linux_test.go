package doctor

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/cniconf"
)

func TestOnlyANewAgentRefusesAnOverlap(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("10-other.conf", `{"ipam": {"subnet": "198.51.100.0/24"}}`)
	c := node.Config{
		Node: "n1", StateDir: dir, EnableIPv4: true, IPv4Range: netip.MustParsePrefix("198.51.100.0/25"),
		CNI: &node.CNI{ConfDir: dir, Chaining: cniconf.ChainVeth},
	}
	if err := CheckFirstStart(t.Context(), &c); !errors.Is(err, component.ErrConfig) {
		t.Errorf("a new agent: got %v, want a refusal", err)
	}
	recorder := c
	recorder.Node = recorded.Node
	if err := CheckFirstStart(t.Context(), &recorder); err != nil {
		t.Errorf("a recorder: %v", err)
	}
	write(cluster.IdentityFile, "")
	if err := CheckFirstStart(t.Context(), &c); err != nil {
		t.Errorf("a member: %v", err)
	}
}
