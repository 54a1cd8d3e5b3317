package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestPlannedByAUnit(t *testing.T) {
	etc := t.TempDir()
	file := filepath.Join(etc, "systemd", "system", `mnt-audit\x2dlog.mount`)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o750), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for point, want := range map[string]string{"/mnt/audit-log": file, "/mnt/audit/log": "", "/mnt": ""} {
		if got := plannedMount(etc, point); got != want {
			t.Errorf("%s: %q, want %q", point, got, want)
		}
	}
}
