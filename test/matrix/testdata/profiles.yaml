# Hosts as distributions and other programs set them up. profile_test.go explains the fields.

like-rhel:
  source: RHEL 9, /usr/lib/sysctl.d/50-redhat.conf; systemd, sysctl.d/50-default.conf; the rules of firewalld 1.3, with the test's ports open
  mode: tunnel
  sysctls:
    net.ipv4.conf.*.rp_filter: 1
    net.ipv4.conf.*.accept_source_route: 0
    net.ipv4.conf.*.promote_secondaries: 1
  before:
  - nft 'table inet firewalld { chain filter_PREROUTING { type filter hook prerouting priority 10;
    icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept; meta nfproto ipv6 fib saddr . mark . iif oif missing drop; }; }'
  - nft 'table inet firewalld { chain filter_INPUT { type filter hook input priority 10; ct state established,related accept; iifname lo accept;
    ct state invalid drop; fib daddr type { local, multicast } accept; reject; }; }'

like-ubuntu:
  source: Ubuntu, /etc/sysctl.d/10-network-security.conf; Docker's manual, "Packet filtering and firewalls"
  mode: sockmap
  sysctls:
    net.ipv4.conf.all.rp_filter: 2
    net.ipv4.conf.*.rp_filter: 2
  before:
  - iptables-legacy -N DOCKER-USER
  - iptables-legacy -A FORWARD -j DOCKER-USER
  - iptables-legacy -P FORWARD DROP

hardened:
  source: CIS benchmarks for Linux, "Network Parameters"
  mode: adopted
  sysctls:
    net.ipv4.ip_forward: 0
    net.ipv6.conf.all.forwarding: 0
    net.ipv4.conf.all.rp_filter: 1
    net.ipv4.conf.default.rp_filter: 1
    net.ipv4.conf.all.send_redirects: 0
    net.ipv4.conf.default.send_redirects: 0

with-a-vpn:
  source: wireguard-tools, add_default() in src/wg-quick/linux.bash. The router takes the place of the VPN's peer
  mode: native
  sysctls:
    net.ipv4.conf.all.rp_filter: 1
    net.ipv4.conf.all.src_valid_mark: 1
  after:
  - ip route add default via 192.0.2.4 table 51820
  - printf 'rule add %s\n' 'not fwmark 51820 table 51820' 'table main suppress_prefixlength 0' | ip -batch - # in one go, also on a busy machine
  - nft 'table ip wg { chain premangle { type filter hook prerouting priority -150; meta l4proto udp meta mark set ct mark; }; }'

after-cilium:
  source: Cilium, cilium-dbg/cmd/post_uninstall_cleanup.go; its routing rules as in the release notes of EKS Anywhere
  mode: tunnel
  nodes: [here]
  flags: [--cni, --cni-conf-dir=$DIR/net.d, --cni-bin-dir=$DIR/bin]
  before:
  - ip link add cilium_host up type veth peer name cilium_net
  - ip link add cilium_vxlan up type vxlan external dstport 8471 # varve needs a port of its own
  - tc qdisc add dev cilium_vxlan clsact
  - ip link add lxc0123456789ab type veth # one of its pods still runs; otherwise the check other-networks fails
  - ip rule add pref 9 fwmark 0x200/0xf00 lookup 2004
  - ip rule add pref 10 fwmark 0xa00/0xf00 lookup 2005
  - ip rule add pref 100 lookup local
  - ip rule delete pref 0
  mounts:
  - {at: hidden/cgroup, of: cgroup}
  - {at: hidden, of: tmpfs}
  - {at: container, of: inner-cgroup}
  - {at: cilium/cgroupv2, of: cgroup}

without-ipv6:
  source: Linux, disable_ipv6 in Documentation/networking/ip-sysctl.rst
  mode: tunnel
  nodes: [here]
  without: [ipv6]
  sysctls:
    net.ipv6.conf.all.disable_ipv6: 1
    net.ipv6.conf.default.disable_ipv6: 1

many-ports:
  source: NGINX, "Tuning NGINX for Performance"
  mode: bpf-masquerade
  sysctls:
    net.ipv4.ip_local_port_range: 1024 65000

routed-to-the-host:
  source: Mellanox, "HowTo Configure BGP Unnumbered on Cumulus Linux". Static routes take the place of BGP
  mode: tunnel
  sysctls:
    net.ipv4.conf.all.rp_filter: 2
  before:
  - ip address delete 192.0.2.$N/24 dev eth0
  - ip address add 192.0.2.$N/32 dev lo
  - ip route add 192.0.2.0/24 dev eth0 src 192.0.2.$N
  - ip route replace default via 192.0.2.4 src 192.0.2.$N

kube-proxy-in-ipvs-mode:
  source: Kubernetes, pkg/proxy/ipvs/proxier.go, with strictARP. A bridge takes the place of the dummy interface
  mode: native
  sysctls:
    net.ipv4.conf.all.arp_ignore: 1
    net.ipv4.conf.all.arp_announce: 2
  before:
  - ip link add kube-ipvs0 type bridge
  - for i in $(seq 0 499); do echo address add 10.97.$((i / 250)).$((i % 250 + 1))/32 dev kube-ipvs0; done | ip -batch -
