package testcluster

import "github.com/varve-net/varve/internal/testkit/testns"

// runNetworkd starts the real systemd-networkd, and stops it when it has configured eth0 and the loopback.
const runNetworkd = `mount -t tmpfs tmpfs /run; mount -t sysfs sysfs /sys
mkdir -p /run/systemd/network /run/systemd/netif /run/udev/data; chown systemd-network: /run/systemd/netif
for link in eth0 lo; do
	echo I:1 >/run/udev/data/n$(cat /sys/class/net/$link/ifindex) # udev has seen it
	printf '[Match]\nName=%s\n[Network]\nKeepConfiguration=static\nIPv6AcceptRA=no\n' $link >/run/systemd/network/10-$link.network
done
/lib/systemd/systemd-networkd & trap "kill $!" EXIT
for i in $(seq 600); do
	[ "$(cat /run/systemd/netif/links/* 2>/dev/null | grep -c '^ADMIN_STATE=configured')" = 2 ] && exit
	sleep 0.1
done
exit 1`

// RestartNetworkd does to a machine what a restart of systemd-networkd does: it removes the routes of other programs, but
// keeps the addresses.
func (t Test) RestartNetworkd(ns *testns.NS) {
	t.Helper()
	t.Exec(ns, "unshare", "--mount", "sh", "-ec", runNetworkd)
}
