package boot

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/netns"
)

// host is a machine whose agent has the default directories. Its /etc and /var/lib are folders of the test.
type host struct {
	*testcluster.Kit
	m, stranger *testcluster.Machine
	binary      string
}

const hostSettings = testcluster.BusyMachine + "kube-proxy-replacement: false\ndns-proxy: \"off\"\n"

func (h *host) path(name string) string { return filepath.Join(h.m.Dir, "root", name) }

func (h *host) write(name, text string) {
	h.Helper()
	h.Must(os.MkdirAll(filepath.Dir(h.path(name)), 0o750), os.WriteFile(h.path(name), []byte(text), 0o600))
}

// command returns the arguments of unshare that run varve with the machine's folders, and empty pins.
func (h *host) command(args ...string) []string {
	const script = `mount --bind "$0/etc" /etc && mount --bind "$0/var/lib" /var/lib && mount -t tmpfs tmpfs /run &&
		mount -t tmpfs tmpfs /sys/fs && mkdir /sys/fs/bpf && mount -t bpf bpf /sys/fs/bpf && exec "$@"`
	return append([]string{"--mount", "sh", "-c", script, h.path(""), h.binary, "--socket", h.m.Socket()}, args...)
}

func (h *host) boot() {
	h.Helper()
	if h.m.Agent != nil {
		h.Must(h.m.Reboot())
	}
	h.EchoTCP(h.m.NS, allowedPort, h.m.Addr)
	h.EchoTCP(h.m.NS, deniedPort, h.m.Addr)
	var err error
	h.m.Agent, err = netns.StartWithEnv(h.m.NS, nil, "unshare", h.command("agent", "--node-name=n1", "--bpf-lb-sock=false")...)
	h.Must(err)
}

// wantFirewall waits until the status has a text, and checks both ports.
func (h *host) wantFirewall(closed bool, status string) {
	h.Helper()
	h.Prints(h.m, "status --verbose", status)
	h.Must(h.stranger.NS.ExchangeTCP(netip.AddrPortFrom(h.m.Addr, allowedPort), *patience))
	err := h.stranger.NS.ExchangeTCP(netip.AddrPortFrom(h.m.Addr, deniedPort), deniedAfter)
	if (err != nil) != closed {
		h.Fatalf("%s: want closed = %t, got %v", status, closed, err)
	}
}

func (h *host) wantWaiting(reason string) {
	h.Helper()
	h.wantFirewall(true, reason)
	if _, err := h.m.Varve(h.Context(), "status"); err == nil {
		h.Fatalf("%s: the status passes", reason)
	}
}

func TestBootWithoutTheState(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	h := &host{Kit: testcluster.NewKitOf(t, binary), binary: binary}
	h.m, h.stranger = h.AddMachine("n1"), h.AddMachine("stranger")
	const (
		config, state, mark = "etc/varve/config.yaml", "var/lib/data", "var/lib/varve-host"
		settings            = hostSettings + "state-dir: /" + state + "\n"
		running             = "has its host firewall"
	)
	h.write("etc/machine-id", "one")
	h.write(config, settings)
	must(t, os.MkdirAll(h.path(state), 0o750))
	h.boot()
	h.wantFirewall(false, running)
	h.Apply(h.m, "policy", fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
  spec: {nodeSelector: {}, ingress: [{fromEntities: [all], toPorts: [{ports: [{port: "%d", protocol: TCP}]}]}]}}`, allowedPort))

	h.m.Agent.Kill()
	must(t, os.Rename(h.path(state), h.path("disk")))
	h.boot()
	h.wantWaiting("Mount its disk")
	must(t, os.RemoveAll(h.path(state)))
	must(t, os.Rename(h.path("disk"), h.path(state)))
	h.wantFirewall(true, running)

	must(t, os.Remove(h.path(config)))
	h.boot()
	h.wantWaiting("Its state was in /" + state)
	h.write(config, settings)
	h.wantFirewall(true, running)

	h.m.Agent.Kill()
	must(t, os.CopyFS(h.path("image"), os.DirFS(h.path(mark))))
	must(t, os.RemoveAll(h.path(state)))
	h.boot()
	h.wantWaiting("varve cluster create")
	h.Exec(h.m.NS, "unshare", h.command("cluster", "create")...)
	h.wantFirewall(false, running)

	h.m.Agent.Stop()
	h.Exec(h.m.NS, "unshare", h.command("cleanup", "--yes", "--delete-state")...)
	if _, err := os.Stat(h.path(mark)); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the cleanup has left the mark: %v", err)
	}

	must(t, os.Rename(h.path("image"), h.path(mark)))
	h.write("etc/machine-id", "clone")
	h.boot()
	h.wantFirewall(false, running)
}
