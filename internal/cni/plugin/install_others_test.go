package plugin

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/cniconf"
)

func newInstaller(t *testing.T, confs map[string]string) *Installer {
	t.Helper()
	p := &Installer{ConfDir: t.TempDir(), BinDir: t.TempDir(), Version: DefaultVersion, Exclusive: true, Logger: slog.New(slog.DiscardHandler)}
	for name, text := range confs {
		if err := os.WriteFile(filepath.Join(p.ConfDir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(p.BinDir, Loopback), []byte("theirs"), 0o755); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestFilesOfOthersStay(t *testing.T) {
	const flannel = `{"cniVersion": "1.0.0", "name": "cbr0", "plugins": [{"type": "flannel"}]}`
	confs := map[string]string{
		"00-multus.conf":      `{"name": "multus-cni-net`, // not written yet
		"01-thick.conf":       `{"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/05-varve.conflist"}`,
		"02-thin.conflist":    `{"plugins": [{"type": "multus", "delegates": [` + flannel + `]}]}`,
		"10-flannel.conflist": flannel,
	}
	for chaining, last := range map[cniconf.Chaining]string{
		cniconf.ChainNone: "10-flannel.conflist.varve_bak",
		cniconf.ChainVeth: "10-flannel.conflist",
	} {
		p := newInstaller(t, confs)
		p.Chaining = chaining
		if err := p.install(); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(p.ConfDir + "/*")
		got := strings.ReplaceAll(strings.Join(files, " "), p.ConfDir+"/", "")
		if want := "00-multus.conf 01-thick.conf 02-thin.conflist 05-varve.conflist " + last; got != want {
			t.Errorf("%s: the folder has %s, want %s", chaining, got, want)
		}
		if own, _ := os.ReadFile(filepath.Join(p.ConfDir, confFile)); strings.Contains(string(own), "multus") {
			t.Errorf("%s: Multus would call itself:\n%s", chaining, own)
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
		if text, err := os.ReadFile(filepath.Join(p.BinDir, Loopback)); string(text) != "theirs" {
			t.Errorf("%s: somebody else's loopback plugin is now %.20q, %v", chaining, text, err)
		}
	}
}

// Cilium's configuration sorts before varve's usual one, and Cilium writes it again at each start.
func TestRuntimesReadVarveBeforeCilium(t *testing.T) {
	const cilium = `{"cniVersion": "1.0.0", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}`
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	p := newInstaller(t, map[string]string{cniconf.CiliumFile: cilium})
	for _, chaining := range []cniconf.Chaining{cniconf.ChainPassive, cniconf.ChainVeth, cniconf.ChainNone, cniconf.ChainVeth} {
		p.Chaining = chaining
		must(p.install())
		must(p.install())
		must(os.WriteFile(filepath.Join(p.ConfDir, cniconf.CiliumFile), []byte(cilium), 0o644))
		files, err := filepath.Glob(p.ConfDir + "/*.conflist")
		must(err)
		first, err := os.ReadFile(files[0])
		must(err)
		isChained := strings.Contains(string(first), "cilium-cni")
		if strings.Count(string(first), Plugin) != 1 || isChained != (chaining != cniconf.ChainNone) {
			t.Errorf("%s: runtimes read %s:\n%s", chaining, files[0], first)
		}
	}

	left, err := Leftovers(p.ConfDir, p.BinDir, t.TempDir(), p.Socket)
	must(err)
	for _, l := range left {
		must(l.Remove())
	}
	files, err := filepath.Glob(p.ConfDir + "/*.conflist")
	must(err)
	if len(files) != 1 || filepath.Base(files[0]) != cniconf.CiliumFile {
		t.Errorf("after the cleanup the folder has %q, want only Cilium's configuration", files)
	}
}
