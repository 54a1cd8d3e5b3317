package plugin

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/skel"

	"github.com/varve-net/varve/internal/x/cniconf"
)

// libcni writes the record, as it does for containerd.
func TestDeleteCallsTheEarlierNetwork(t *testing.T) {
	dir := t.TempDir()
	calls := filepath.Join(dir, "calls")
	for _, name := range []string{"flannel", "portmap", "calico", Plugin} {
		script := "#!/bin/sh\ncat >>" + calls + "\necho '{\"cniVersion\": \"0.3.1\"}'\n"
		if err := os.WriteFile(filepath.Join(dir, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	list, err := libcni.ConfListFromBytes([]byte(`{"name": "cbr0", "cniVersion": "0.3.1", "plugins": [{"type": "flannel"}, {"type": "calico"},
		{"type": "portmap", "capabilities": {"portMappings": true}}, {"type": "varve-cni"}]}`))
	if err != nil {
		t.Fatal(err)
	}
	ports := map[string]any{"portMappings": json.RawMessage(`[{"hostPort":8088}]`)}
	for _, id := range []string{"web", "other-web"} {
		add := &libcni.RuntimeConf{ContainerID: id, IfName: "eth0", CapabilityArgs: ports}
		if _, err := libcni.NewCNIConfigWithCacheDir([]string{dir}, dir, nil).AddNetworkList(t.Context(), list, add); err != nil {
			t.Fatal(err)
		}
	}
	const all = `cbr0{"capabilities":{"portMappings":true},"cniVersion":"0.3.1","name":"cbr0","runtimeConfig":PORTS,"type":"portmap"}` +
		`{"cniVersion":"0.3.1","name":"cbr0","runtimeConfig":PORTS,"type":"flannel"}`
	for _, step := range []struct{ network, want string }{{"cbr0", ""}, {"varve", all}, {"varve", ""}} {
		if err := os.WriteFile(calls, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c := &call{cmd: &skel.CmdArgs{ContainerID: "web", IfName: "eth0", Path: "/nowhere:" + dir}}
		c.Name = step.network
		release := func(network string) error { return os.WriteFile(calls, []byte(network), 0o600) }
		if err := c.deleteEarlier(t.Context(), dir, release); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(calls)
		if want := strings.ReplaceAll(step.want, "PORTS", `{"portMappings":[{"hostPort":8088}]}`); err != nil || string(got) != want {
			t.Errorf("DEL of %s calls %s, want %s; %v", step.network, got, want, err)
		}
	}
}

func TestChainingFindsARenamedNetwork(t *testing.T) {
	p := &Installer{ConfDir: t.TempDir(), Chaining: cniconf.ChainFlannel}
	flannel := filepath.Join(p.ConfDir, "10-flannel.conflist")
	if err := os.WriteFile(flannel+backupSuffix, []byte(`{"name": "cbr0", "plugins": [{"type": "flannel"}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	conf, err := p.chain()
	if _, missing := os.Stat(flannel); err != nil || missing != nil || !strings.Contains(string(conf), "cbr0") {
		t.Errorf("%s, %v; flannel's file: %v", conf, err, missing)
	}
}
