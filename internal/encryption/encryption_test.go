//go:build linux

package encryption

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
)

func TestKeysAsSavedByPowerShell(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "keys")
	data, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).
		NewEncoder().String("3+ rfc4106(gcm(aes)) " + strings.Repeat("ab", 20) + " 128\r\n")
	if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
		t.Fatal(err)
	}
	keys, err := ReadKeys(path)
	if err != nil || len(keys) != 1 || keys[0].ID != 3 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
}

func TestAKernelWithoutIPsecIsAnErrorOfTheSettings(t *testing.T) {
	t.Parallel()
	var parts component.Set
	err := parts.Start(t.Context(), New(Config{KeyFile: "keys", Kernel: func(dataplane.Encryption) (*dataplane.Encrypter, error) {
		return nil, errors.ErrUnsupported
	}}))
	if !errors.Is(err, component.ErrConfig) || !errors.Is(err, errors.ErrUnsupported) || parts.Close() != nil {
		t.Errorf("got %v", err)
	}
}
