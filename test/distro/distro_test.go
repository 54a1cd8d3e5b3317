//go:build distro

// Package distro tests varve on whole machines: Debian 12 with its own kernel, systemd, network manager, firewall and
// podman, in qemu. `make test-distro` runs it.
package distro

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

var stay = flag.Duration("stay", 0, "how long the machines stay after a failure, to look at them")

// install is what docs/start/linux-hosts.md tells an administrator to do. Its argument is more of the agent's configuration.
// With the default interval, checks for drift would take half of an emulated processor.
const install = `cd /root
install varve varve-cni /usr/local/bin/
install -m 644 varve-*.service /etc/systemd/system/
mkdir -p /etc/varve
printf 'cni: true\ncni-exclusive: false\ndrift-interval: 10s\n%s' >/etc/varve/config.yaml
systemctl enable --now varve-agent varve-dns-proxy`

// units are the files of systemd that both machines get.
var units = []string{
	"../../deploy/systemd/varve-agent.service", "../../deploy/systemd/varve-dns-proxy.service", "../../deploy/systemd/varve-hand-over.service",
}

// twoMachines returns the folder of the image, and two machines that have no disk yet.
func twoMachines(t *testing.T) (image string, a, b *machine) {
	t.Helper()
	build := exec.CommandContext(t.Context(), "./image.sh")
	build.Stderr = os.Stderr
	out, err := build.Output()
	if err != nil {
		t.Fatalf("image.sh: %v", err)
	}
	image, dir := strings.TrimSpace(string(out)), t.TempDir()
	a = &machine{t: t, dir: dir, name: "a", addr: "192.0.2.1", web: "10.244.0.10"}
	b = &machine{t: t, dir: dir, name: "b", addr: "192.0.2.2", web: "10.244.1.10", other: a}
	a.other = b
	runHub(t, dir, a.file("first"), b.file("first"), a.file("second"))
	return image, a, b
}

func TestTwoMachines(t *testing.T) {
	image, a, b := twoMachines(t)
	both := []*machine{a, b}
	for _, m := range both {
		m.makeDisk(image, append([]string{"../../varve", "../../varve-cni", "testdata/policies.yaml"}, units...)...)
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
	for _, m := range both {
		m.await("busybox nc -w 5 " + m.other.addr + " 8080 </dev/null | grep hello")
	}
	b.run("grep -q 'Currently Active Slave: enp0s2' /proc/net/bonding/bond0; grep -q 'lan .* 100 .* bond0' /proc/net/vlan/config")

	for _, m := range both {
		m.run("/root/varve doctor --cni --cni-exclusive=false")
	}

	step("install, and form a cluster")
	a.run(fmt.Sprintf(install, ""))
	line := strings.Fields(a.await("varve token create --voter")) // varve agent --join ADDRESS --token TOKEN
	b.run(fmt.Sprintf(install, fmt.Sprintf(`join: %s\ntoken: %s\n`, line[3], line[5])))

	step("start containers; without policies every port is open")
	for _, m := range both {
		m.await("test -e /etc/cni/net.d/05-varve.conflist")
	}
	for _, m := range both {
		m.run("systemctl enable --now web stranger knock")
	}
	for _, m := range both {
		m.await("test -s /var/log/visits/host && test -s /var/log/visits/container && " + m.get("secret", 200))
	}

	step("apply policies")
	a.run("varve policy apply /root/policies.yaml")
	works(both)
	for _, m := range both {
		m.run("rm /var/log/visits/*")
	}

	for _, event := range []struct {
		what string
		a, b string
	}{
		{"reload the firewalls", reloadFirewalld, "systemctl reload nftables"},
		{"restart the network managers", "systemctl restart NetworkManager; nm-online -s -t 300; nmcli connection up lan",
			"systemctl restart systemd-networkd; networkctl reconfigure bond0 lan"},
		{"restart varve", "systemctl restart varve-agent varve-dns-proxy",
			"systemctl restart varve-agent; systemd-run /usr/local/bin/varve dns-proxy"},
	} {
		step(event.what)
		a.run(event.a)
		b.run(event.b)
		holds(both)
	}
	for _, m := range []*machine{b, a} {
		step("reboot " + m.name)
		m.reboot()
		holds(both)
	}
	step("the log still takes events")
	b.run("varve namespace apply after; varve doctor")
	b.await("varve cluster status") // an emulated machine that is busy can report a check as hanging
	a.run("varve doctor")
}

// reloadFirewalld returns when a rule of the runtime configuration is gone. `firewall-cmd --reload` waits only 25 s, which
// is too short in an emulator.
const reloadFirewalld = `firewall-cmd --add-port=9/udp; systemctl reload firewalld
until firewall-cmd --query-port=9/udp | grep -x no; do sleep 5; done`

// inWeb is the beginning of a command that runs in the network of the machine's web container.
const inWeb = "nsenter -n -t $(pgrep -xo httpd) "

// get returns a command that asks the other machine's web container for a file, and expects a status.
func (m *machine) get(file string, status int) string {
	return fmt.Sprintf(inWeb+"curl -sS -m 30 -o /dev/null -w '%%{http_code} %%{exitcode}' http://%s/%s | grep -x '%d 0'",
		m.other.web, file, status)
}

// works waits until allowed traffic passes and all is healthy.
func works(both []*machine) {
	for _, m := range both {
		m.t.Helper()
		m.await(m.get("long", 200))
		m.await(m.get("secret", 403))
		m.await(inWeb + "busybox nc -w 5 " + m.other.addr + " 8080 </dev/null | grep hello") // passes both firewalls
		m.await("varve status --verify; systemctl is-active knock; varve endpoint get stranger-" + m.name)
	}
}

// holds is works, and checks that no denied connection has been made, although strangers and hosts try all the time.
func holds(both []*machine) {
	works(both)
	for _, m := range both {
		m.t.Helper()
		if visits := m.run("grep -rc visit /var/log/visits || true"); visits != "" {
			m.t.Errorf("%s has accepted connections that a policy denies:\n%s", m.name, visits)
			m.run("rm /var/log/visits/*")
		}
	}
}
