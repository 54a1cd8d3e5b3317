package plugin

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/containernetworking/cni/libcni"
)

// After cleanup, a runtime must be able to disconnect a container with its stored configuration, without
// varve.
func TestRemembered(t *testing.T) {
	dir, bin := t.TempDir(), t.TempDir()
	for _, name := range []string{"other", Plugin} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\necho '{\"cniVersion\": \"1.0.0\"}'\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	runtime := libcni.NewCNIConfigWithCacheDir([]string{bin}, dir, nil)
	own := `{"type": "` + Plugin + `", "socket": "/run/a.sock"}`
	of := func(id string) *libcni.RuntimeConf {
		return &libcni.RuntimeConf{ContainerID: id, NetNS: "/x", IfName: "eth0"}
	}
	for id, plugins := range map[string]string{"chained": `{"type": "other"}, ` + own, "alone": own, "stranger": `{"type": "other"}`, "neighbour": `{"type": "` + Plugin + `", "socket": "/run/b.sock"}`} {
		list, err := libcni.ConfListFromBytes([]byte(`{"cniVersion": "1.0.0", "name": "net", "plugins": [` + plugins + `]}`))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := runtime.AddNetworkList(context.Background(), list, of(id)); err != nil {
			t.Fatal(err)
		}
	}
	left, err := cachedConfigs(dir, "/run/a.sock")
	if err != nil || len(left) != 2 {
		t.Fatalf("%d files, %v", len(left), err)
	}
	for _, l := range left {
		if err := l.Remove(); err != nil {
			t.Error(err)
		}
	}
	for id, want := range map[string]string{"chained": "other", "alone": "", "stranger": "other", "neighbour": Plugin} {
		text, _, err := runtime.GetNetworkListCachedConfig(&libcni.NetworkConfigList{Name: "net"}, of(id))
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		if text != nil {
			list, err := libcni.ConfListFromBytes(text)
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range list.Plugins {
				got += p.Network.Type
			}
			if err := runtime.DelNetworkList(context.Background(), list, of(id)); err != nil {
				t.Errorf("%s: %v", id, err)
			}
		}
		if got != want {
			t.Errorf("%s is disconnected by %q, want %q", id, got, want)
		}
	}
}
