package doctor

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// A machine moves from flannel to varve with the values and commands that varve names.
func TestMoveFromFlannel(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	conf := m.Dir + "/net.d"
	m.sh(`mkdir ` + conf + `; echo '{"plugins": [{"type": "flannel"}]}' >` + conf + `/10-flannel.conflist
		ip link add cni0 up type bridge; ip address add 10.244.0.1/24 dev cni0; ip link add pod master cni0 type veth
		ip route add 10.244.1.0/24 via 192.0.2.7
		nat="iptables-nft -t nat"; $nat -N FLANNEL-POSTRTG; $nat -A POSTROUTING -m comment --comment "flanneld masq" -j FLANNEL-POSTRTG
		$nat -A FLANNEL-POSTRTG ! -s 10.244.0.0/16 -d 10.244.0.0/16 -j MASQUERADE`)
	flags := []string{"--cni", "--cni-conf-dir", conf, "--cni-bin-dir", m.Dir + "/bin", "--dns-proxy", "off", "--bpf-lb-sock=false"}
	const pool = "--cluster-pool-ipv4-cidr=10.245.0.0/16"

	found := m.doctor(append(flags, "--state-dir", m.State())...)["ranges"]
	if found.Severity != doctor.Fault || !strings.Contains(found.Remedy, pool) {
		t.Fatalf("the doctor finds %q, want a fault with %s", found, pool)
	}
	m.kit.Must(m.Start(flags...))
	testwait.Within(t, patience, "the agent to say the same", func(context.Context) error {
		if !strings.Contains(m.Agent.Log(), found.String()) {
			return fmt.Errorf("its log is\n%s", m.Agent.Log())
		}
		return nil
	})
	if _, err := os.Stat(conf + "/10-flannel.conflist"); err != nil {
		t.Fatal(err)
	}

	status := func(ok bool, says string) (out string) {
		t.Helper()
		testwait.Within(t, patience, "a status with "+says, func(ctx context.Context) (err error) {
			out, err = m.Varve(ctx, "status", "-o", "wide")
			if (err == nil) != ok || !strings.Contains(out, says) {
				return fmt.Errorf("%v\n%s", err, out)
			}
			return nil
		})
		return out
	}
	m.kit.Start(m.Machine, append(flags, pool)...)
	status(true, "flannel runs beside varve")

	m.sh("ip link delete pod")
	out := status(false, "flannel has left")
	t.Log(out)
	m.kit.Must(os.WriteFile(m.Dir+"/status", []byte(out), 0o600))
	m.sh(`grep '^    [^ ]' ` + m.Dir + `/status | sh -e`)
	status(true, "nothing of flannel")
}
