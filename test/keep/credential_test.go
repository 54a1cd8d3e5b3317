package keep

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyARenewalReplacesACredential(t *testing.T) {
	s := newSite(t)
	m, dir := s.AddMachine("n1"), t.TempDir()
	s.Start(m, quick...)
	anna, bob, open := filepath.Join(dir, "anna.pem"), filepath.Join(dir, "bob.pem"), filepath.Join(dir, "open.pem")
	s.Varve(m, "certificate", "create", "anna", "-o", anna)
	s.Varve(m, "certificate", "create", "bob", "-o", bob)
	s.fails(m, "certificate renew anna -o "+bob, "--force")

	s.Must(os.WriteFile(open, nil, 0o644))
	s.Varve(m, "certificate", "renew", "anna", "-o", open)
	if info, err := os.Stat(open); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the new key is in %v: %v", info, err)
	}

	add := func(file string) error {
		_, err := m.NS.Output(t.Context(), "env", "XDG_CONFIG_HOME="+dir, s.Binary,
			"context", "add", "prod", "--server", m.Addr.String(), "--credential", file)
		return err
	}
	s.Must(add(anna), add(open))
	if add(bob) == nil {
		t.Error("bob's credential has replaced anna's")
	}
}

const routerWithPassword = `
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: rack}, spec: {bgpInstances: [{name: main, localASN: 65001,
 peers: [{name: router, peerAddress: 127.0.0.2, peerASN: 65000, peerConfigRef: {name: router}}]}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: router}, spec: {authSecretRef: router}}
`

// Neither the router nor the NATS server exists, so the agent has reasons to speak of them.
func TestNoPasswordLeaks(t *testing.T) {
	s := newSite(t)
	m, passwords := s.AddMachine("n1"), t.TempDir()
	for _, name := range []string{"router", "user", "password"} {
		s.Must(os.WriteFile(filepath.Join(passwords, name), []byte("PlantedIn_"+name), 0o600))
	}
	s.Start(m, "--bpf-lb-sock=false", "--dns-proxy=off", "--log-level=debug", "--bgp-passwords-dir", passwords, "--bgp-speaker=external",
		"--jetstream", "nats://127.0.0.1:4222", "--jetstream-credentials", passwords)
	s.Apply(m, "service", routerWithPassword)
	s.PrintsMatch(m, "jetstream.*127.0.0.1:4222|jetstream.*no servers", "status", "-o", "wide")

	report := filepath.Join(t.TempDir(), "report.tar.gz")
	s.Varve(m, "bugtool", "-f", report)
	s.searchBugtool(report)
	s.searchFolder(m.State(), anySecret)
	s.search("the agent's log", m.Agent.Log(), anySecret)
	s.search("the objects", s.Varve(m, "get", "-o", "yaml"), anySecret)
}
