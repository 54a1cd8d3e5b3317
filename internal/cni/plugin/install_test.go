package plugin

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A newer agent replaces the old plugin with its own. Cleanup must find all installed files.
func TestUpgrade(t *testing.T) {
	dir := t.TempDir()
	p := &Installer{ConfDir: filepath.Join(dir, "net.d"), BinDir: filepath.Join(dir, "bin"), Version: DefaultVersion, Exclusive: true, Logger: slog.New(slog.DiscardHandler)}
	old := distroPluginDirs
	distroPluginDirs = []string{filepath.Join(dir, "packaged")}
	defer func() { distroPluginDirs = old }()
	plugin := filepath.Join(p.BinDir, Plugin)
	for path, content := range map[string]string{plugin: "an older plugin", filepath.Join(distroPluginDirs[0], portmap): "#!/bin/sh\necho '{\"supportedVersions\": [\"1.0.0\"]}'\n", filepath.Join(p.ConfDir, "10-other.conf"): "{}"} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if err := p.install(); err != nil {
			t.Fatal(err)
		}
	}
	self, err := os.Stat("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	if now, err := os.Stat(plugin); err != nil || now.Size() != self.Size() {
		t.Errorf("the plugin is %v, %v; want one of %d bytes", now, err, self.Size())
	}
	if conf, err := os.ReadFile(filepath.Join(p.ConfDir, confFile)); err != nil || !strings.Contains(string(conf), `"portmap"`) {
		t.Errorf("no published ports: %s, %v", conf, err)
	}
	wantOneMapper(t, p, portmap)
	newer := *p
	if newer.Version, newer.portmap = "1.1.0", nil; newer.findPortmap() {
		t.Error("a plugin gets a version that it does not speak")
	}
	wantOneMapper(t, &newer, Plugin)
	// In a container the plugin exists, but not its libraries.
	alone := filepath.Join(dir, "alone")
	if err := os.WriteFile(alone, []byte("#!/missing\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if !p.supportsVersion(alone) || newer.supportsVersion(alone) {
		t.Errorf("a plugin that cannot run here counts as one of %s: %t, of %s: %t", p.Version, p.supportsVersion(alone), newer.Version, newer.supportsVersion(alone))
	}
	left, err := Leftovers(p.ConfDir, p.BinDir, t.TempDir(), p.Socket)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range left {
		if err := l.Remove(); err != nil {
			t.Error(err)
		}
	}
	var there []string
	for _, d := range []string{p.ConfDir, p.BinDir} {
		entries, err := os.ReadDir(d)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			there = append(there, e.Name())
		}
	}
	if got := strings.Join(there, " "); got != "10-other.conf" {
		t.Errorf("cleanup leaves %s", got)
	}
}

// wantOneMapper checks that runtimes pass their port mappings only to one plugin.
func wantOneMapper(t *testing.T, p *Installer, want string) {
	t.Helper()
	text, err := p.conf()
	if err != nil {
		t.Fatal(err)
	}
	var conf struct {
		Plugins []struct {
			Type         string
			Capabilities map[string]bool
		}
	}
	if err := json.Unmarshal(text, &conf); err != nil {
		t.Fatal(err)
	}
	for _, plugin := range conf.Plugins {
		if plugin.Capabilities["portMappings"] != (plugin.Type == want) {
			t.Errorf("only %s should have the capability portMappings:\n%s", want, text)
		}
	}
}
