package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func asPowerShell(text string) string {
	out, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	return out
}

func TestAgentConfigAsSaved(t *testing.T) {
	cfg, got := runAgentWith(t, "--config", writeConfig(t, "# M\xfcller\n<<: {mtu: '1400'}\nenable-ipv6: no\n---\nmtu: 1300\n"))
	if got.code != exit.Yes || cfg.MTU != 1400 || !strings.Contains(got.stderr, "config.yaml:5: only the first document is read") {
		t.Errorf("MTU %d, %+v", cfg.MTU, got)
	}
	cfg, got = runAgentWith(t, "--config", writeConfig(t, asPowerShell(`{"state-dir": "\/srv\/varve"}`)))
	if got.code != exit.Yes || cfg.StateDir != "/srv/varve" {
		t.Errorf("state-dir %q, %+v", cfg.StateDir, got)
	}
}

func TestPolicyTestAsSaved(t *testing.T) {
	first, _, _ := strings.Cut(testCases, "\n")
	indented := "{\n  " + strings.ReplaceAll(first[1:len(first)-1], `,"`, ",\n  \"") + "\n}\n"
	for _, text := range []string{first + "\n" + first, asPowerShell(indented + first)} {
		path := filepath.Join(t.TempDir(), "cases.jsonl")
		os.WriteFile(path, []byte(text), 0o600)
		got := varve(t, nil, "", "policy", "test", "--engine", "tables", path)
		if got.code != exit.Yes || !strings.Contains(got.stdout, "8 verdicts") {
			t.Errorf("%+v", got)
		}
	}
}
