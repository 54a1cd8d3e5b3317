//go:build distro

package distro

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

// installRelease installs the last release. Its argument is more of the agent's configuration. The client shares a
// kernel with machine a, so sockets must not be translated.
const installRelease = `cd /root
install release /usr/local/bin/varve
install -m 644 varve-*.service /etc/systemd/system/
mkdir -p /etc/varve
printf 'bpf-lb-sock: false\ndrift-interval: 10s\n%s' >/etc/varve/config.yaml
systemctl enable --now varve-agent varve-dns-proxy`

// upgrade does to the agent what the package does.
const upgrade = "install /root/varve /usr/local/bin/varve; systemctl daemon-reload; systemctl restart varve-agent"

// TestOwner checks the table "Shutdown and restart" of docs/load-balancing/l2-announcements.md. The worker b owns an
// address. The voter a has its backend, and could take it at any time.
func TestOwner(t *testing.T) {
	image, a, b := twoMachines(t)
	a.hasClient = true
	releases, release := version.Releases(), filepath.Join(t.TempDir(), "release")
	if err := os.Symlink(testbin.Release(t, releases[len(releases)-1]), release); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*machine{a, b} {
		m.makeDisk(image, append([]string{"../../varve", release, "testdata/client.sh", "testdata/announced.yaml"}, units...)...)
		m.start(image)
	}
	defer func() {
		if t.Failed() {
			time.Sleep(*stay)
		}
	}()
	began := time.Now()
	step := func(what string) { t.Logf("%4.0f s: %s", time.Since(began).Seconds(), what) }

	step("boot")
	a.await("busybox nc -w 5 " + b.addr + " 8080 </dev/null | grep hello")

	step("form a cluster of the last release")
	a.run(fmt.Sprintf(installRelease, ""))
	line := strings.Fields(a.await("varve token create --worker")) // varve agent --join ADDRESS --token TOKEN
	b.run(fmt.Sprintf(installRelease, fmt.Sprintf(`join: %s\ntoken: %s\n`, line[3], line[5])))
	a.run(`sh /root/client.sh plug
		ip netns add echo
		varve endpoint add echo --netns /run/netns/echo --labels app=echo
		systemd-run -u echo ip netns exec echo busybox nc -ll -p 80 -e busybox cat
		varve service apply -f /root/announced.yaml`)
	const owner = "varve service get 192.0.2.200 | grep -A1 Owner"
	before := a.await(owner + " | grep -A1 ' b, since'")
	a.await("echo hello | ip netns exec client busybox timeout 10 busybox nc 192.0.2.200 80 | grep hello")
	a.run("grep -v nodeSelector /root/announced.yaml | varve service apply -")

	step("upgrade the voter")
	a.run("systemd-run -u long sh /root/client.sh long; systemd-run -u short sh /root/client.sh short")
	a.await("test -s /run/long && test -s /run/short")
	a.run(upgrade)
	for _, event := range [][2]string{{"upgrade the owner", upgrade}, {"restart the owner", "systemctl restart varve-agent"}} {
		step(event[0])
		b.run(event[1])
		b.await("varve status")
		if now := a.run(owner); now != before {
			t.Fatalf("the address has moved:\n%s\nbefore:\n%s", now, before)
		}
		a.awaitGrowth("/run/long")
		a.noneFailed()
	}

	step("reboot the owner")
	b.reboot()
	now := a.run(owner)
	if t.Log(now); !strings.Contains(now, " a, since") || !strings.Contains(now, "node b shuts down") {
		t.Errorf("the address was not handed over:\n%s", now)
	}
	a.noneFailed()
	step("the worker comes back")
	b.await("varve status")
	a.noneFailed()
}

// awaitGrowth waits until a file has got two more lines.
func (m *machine) awaitGrowth(file string) {
	m.t.Helper()
	m.await(fmt.Sprintf("test $(wc -l <%s) -gt $((%s + 1))", file, m.run("wc -l <"+file)))
}

// noneFailed checks the client's short connections, also the one that is open now.
func (m *machine) noneFailed() {
	m.t.Helper()
	m.awaitGrowth("/run/short")
	if bad := m.run("grep bad /run/short || true"); bad != "" {
		m.t.Fatalf("connections from outside have failed:\n%s", bad)
	}
}
