package agent

import (
	"bytes"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func savedByPowerShell(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	data, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestKeysAsSaved(t *testing.T) {
	t.Parallel()
	keys, err := readKeys(savedByPowerShell(t, "3+ rfc4106(gcm(aes)) "+strings.Repeat("ab", 20)+" 128\n"))
	if err != nil || len(keys) != 1 || keys[0].ID != 3 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
}

func TestMasqFileAsSaved(t *testing.T) {
	t.Parallel()
	var said bytes.Buffer
	var got []netip.Prefix
	m := masq{
		path:   savedByPowerShell(t, `{"nonMasqueradeCIDRs": ["10.1.0.0\/16"], "masqLinkLocal": "true", "masqLinkLocalIPv6": true} {"masqLinkLocal": false}`),
		apply:  func(ranges []netip.Prefix) error { got = ranges; return nil },
		logger: slog.New(slog.NewTextHandler(&said, nil)),
	}
	m.reload()
	m.reload()
	if m.err != nil || len(got) != 1 || got[0].String() != "10.1.0.0/16" || strings.Count(said.String(), "only the first document is read") != 1 {
		t.Errorf("%v, %v, %s", got, m.err, &said)
	}
}
