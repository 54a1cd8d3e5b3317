package agentflags

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/node"
)

// normalize returns the settings of an agent with these flags, as it would run with them.
func normalize(t *testing.T, args string) (c node.Config, err error) {
	t.Helper()
	var f Agent
	cmd := new(cobra.Command)
	f.AddAll(cmd, &c, "")
	if err := cmd.ParseFlags(strings.Fields(args)); err != nil {
		t.Fatal(err)
	}
	if err := f.Fill(&c, io.Discard); err != nil {
		return c, err
	}
	if err = c.Normalize(); err != nil && !errors.Is(err, agent.ErrConfig) {
		t.Errorf("%s: %v is no ErrConfig", args, err)
	}
	return c, err
}

func TestZeroMeansTheDefault(t *testing.T) {
	t.Parallel()
	c, err := normalize(t, "--snapshot-threshold=0 --voters=0")
	if err != nil {
		t.Fatal(err)
	}
	if c.MTU != 1500 || c.SnapshotThreshold != 32768 || c.Voters != 3 {
		t.Errorf("MTU %d, a snapshot after %d events, %d voters", c.MTU, c.SnapshotThreshold, c.Voters)
	}
}

func TestSettingsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	const (
		ipvlan = "--datapath-mode=ipvlan --ipvlan-master-device=eth0 "
		ipsec  = "--enable-ipsec --ipsec-key-source=certificates "
	)
	for _, c := range [][2]string{
		{"--enable-lb-ipam=false", "enable-lb-ipam: it works only with --kubernetes"},
		{"--kubernetes --k8s-api-server-urls=http://api.example", "is no URL of an API server"},
		{"--kubernetes --k8s-client-qps=-1", "give positive numbers"},
		{"--enable-ipv4=false --enable-ipv6=false", "enable-ipv4"},
		{"--ipv4-range=10.0.0.0/31", "ipv4-range"},
		{"--ipv6-range=10.0.0.0/24", "ipv6-range"},
		{"--mtu=100", "mtu"},
		{"--prometheus-serve-addr=127.0.0.1", "prometheus-serve-addr"},
		{"--state-dir=", "state-dir"},
		{"--certificate-names=a.example:443", "certificate-names"},
		{"--jetstream=nats://bob:secret@nats", "jetstream-credentials"},
		{"--jetstream=nats://nats --jetstream-subject=a.*", "jetstream-subject"},
		{"--jetstream-credentials=/etc/nats", "also give jetstream"},
		{ipvlan, "routing-mode"},
		{ipvlan + "--routing-mode=native", "enable-bpf-masquerade"},
		{ipvlan + ipsec, "enable-ipsec"},
		{ipsec + "--cni-chaining-mode=flannel", "enable-ipsec: not with cni-chaining-mode"},
		{ipsec + "--flannel-master-device=cni0", "enable-ipsec: not with flannel-master-device"},
		{ipsec + "--encrypt-node --encrypt-node-exempt-ports=22,ssh", `encrypt-node-exempt-ports: "ssh"`},
	} {
		if _, err := normalize(t, c[0]); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%s: got %v, want an error with %q", c[0], err, c[1])
		}
	}
}
