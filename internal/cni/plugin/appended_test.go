package plugin

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

// Istio's node agent adds its plugin to the first configuration, or writes a copy with an earlier name.
func TestIstioPluginStaysUnlessExclusive(t *testing.T) {
	for _, exclusive := range []bool{false, true} {
		p := &Installer{
			ConfDir: t.TempDir(), BinDir: t.TempDir(), Version: DefaultVersion, Exclusive: exclusive, Logger: slog.New(slog.DiscardHandler),
		}
		path, copied := filepath.Join(p.ConfDir, confFile), filepath.Join(p.ConfDir, "02-istio-cni.conflist")
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		install := func() []byte {
			t.Helper()
			check(p.install())
			text, err := os.ReadFile(path)
			check(err)
			return text
		}
		var conf map[string]any
		check(json.Unmarshal(install(), &conf))
		plugins, _ := conf["plugins"].([]any)
		conf["plugins"] = append(plugins, map[string]any{"type": "istio-cni", "ambient_enabled": true})
		edited, err := json.Marshal(conf)
		check(err)
		check(os.WriteFile(path, edited, 0o600))
		check(os.WriteFile(copied, edited, 0o600))

		if now := install(); bytes.Equal(now, edited) == exclusive {
			t.Errorf("exclusive %v: the configuration is %s", exclusive, now)
		}
		if _, err := os.Stat(copied); (err == nil) == exclusive {
			t.Errorf("exclusive %v: Istio's copy: %v", exclusive, err)
		}
		p.Socket = "/run/other.sock"
		if now := install(); !bytes.Contains(now, []byte(p.Socket)) || bytes.Contains(now, []byte("istio-cni")) == exclusive {
			t.Errorf("exclusive %v: with a new socket, the configuration is %s", exclusive, now)
		}
	}
}
