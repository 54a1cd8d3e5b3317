#!/usr/bin/env bash
# Installs the missing Debian packages for groups of Makefile targets. If nothing is missing, it
# does nothing, and does not need root.
#
#   hack/deps.sh GROUP...     groups: go, ui, root, race, net, disk, dns, http, bgp, kube, peers, browser, node, vm, distro, publish, generate, format
set -euo pipefail

# want COMMAND-OR-FILE PACKAGE records the package if the command or file is missing.
missing=()
want() {
	if [[ $1 == /* ]]; then
		[[ -e $1 ]] && return
	elif command -v "$1" >/dev/null; then
		return
	fi
	missing+=("$2")
}

check_go() {
	local need have
	need=$(awk '$1 == "go" {print $2; exit}' go.mod)
	if ! command -v "${GO:-go}" >/dev/null; then
		echo "deps: Go $need or newer is needed, but '${GO:-go}' is not in PATH; see https://go.dev/doc/install" >&2
		exit 1
	fi
	have=$(GOTOOLCHAIN=local "${GO:-go}" env GOVERSION)
	have=${have#go}
	if [[ $(printf '%s\n' "$need" "$have" | sort -V | head -1) != "$need" ]]; then
		echo "deps: Go $need or newer is needed, this is $have" >&2
		exit 1
	fi
}

# Debian's Node.js is too old to build the web UI.
check_node() {
	local need have
	need=$(sed -n 's/.*"node": ">=\([0-9]*\)".*/\1/p' internal/ui/package.json)
	have=$(node -p 'parseInt(process.versions.node)' 2>/dev/null) || have=0
	if ((have < need)); then
		echo "deps: Node.js $need or newer is needed to build the web UI; see https://nodejs.org/en/download" >&2
		exit 1
	fi
}

cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin
for group in "$@"; do
	case $group in
	go) check_go ;;
	ui) check_node ;;
	root)
		if ((EUID)); then
			echo "deps: this target needs root, since it makes network namespaces and loads BPF programs" >&2
			exit 1
		fi
		;;
	race)
		# The race detector needs a C compiler.
		want gcc gcc
		want /usr/include/stdlib.h libc6-dev
		;;
	net)
		want ip iproute2
		want ethtool ethtool
		want nft nftables
		want iptables-legacy iptables
		want ping iputils-ping
		want arping iputils-arping
		want ndisc6 ndisc6
		want /usr/lib/cni/bridge containernetworking-plugins
		;;
	disk)
		want mkfs.ext4 e2fsprogs
		want losetup mount
		;;
	vm)
		# The kernels are Debian packages, from this machine's apt sources.
		want qemu-system-x86_64 qemu-system-x86
		want xz xz-utils
		want mkfs.ext4 e2fsprogs
		want nsenter util-linux
		want dig bind9-dnsutils
		want /usr/share/keyrings/debian-archive-keyring.gpg debian-archive-keyring
		;;
	distro)
		want debootstrap debootstrap
		want unshare util-linux
		;;
	dist)
		want systemd-nspawn systemd-container
		want qemu-system-aarch64 qemu-system-arm
		want rpm rpm
		want depmod kmod
		want cpio cpio
		want /usr/share/keyrings/debian-archive-keyring.gpg debian-archive-keyring
		;;
	publish)
		want skopeo skopeo
		want docker-registry docker-registry
		want curl curl
		want jq jq
		;;
	dns)
		want dnsmasq dnsmasq-base
		want unbound unbound
		want musl-gcc musl-tools
		want dig bind9-dnsutils
		want curl curl
		want unshare util-linux
		;;
	http)
		want nginx nginx-light
		want squid squid
		want fcgiwrap fcgiwrap
		want /usr/lib/python3/dist-packages/grpc python3-grpcio
		want git git
		want curl curl
		;;
	bgp)
		want /usr/lib/frr/bgpd frr
		want bird bird2
		;;
	kube)
		want runc runc
		want containerd containerd
		want /usr/lib/cni/portmap containernetworking-plugins
		want busybox busybox-static
		want curl curl
		want nc netcat-openbsd
		want dig bind9-dnsutils
		want sysctl procps
		want jq jq
		want nft nftables
		want bird bird2
		want openssl openssl
		want nginx nginx-light
		;;
	peers)
		want iptables-legacy-restore iptables
		want ipset ipset
		want nft nftables
		want dnsmasq dnsmasq-base
		want unbound unbound
		want haproxy haproxy
		want keepalived keepalived
		want nginx nginx-light
		want nsenter util-linux
		want /usr/lib/cni/ptp containernetworking-plugins
		;;
	generate)
		want clang-19 clang-19
		want llvm-strip-19 llvm-19
		want protoc protobuf-compiler
		want /usr/include/google/protobuf/descriptor.proto libprotobuf-dev
		want git git
		;;
	networkd) want networkctl systemd ;;
	browser) want chromium chromium ;;
	node)
		want node nodejs
		want npm npm
		;;
	format) want clang-format-19 clang-format-19 ;;
	*)
		echo "deps: unknown group '$group'; groups are go, root, race, net, disk, dns, http, bgp, kube, peers, browser, node, vm, distro, publish, generate, format" >&2
		exit 2
		;;
	esac
done

((${#missing[@]})) || exit 0

if ! command -v apt-get >/dev/null; then
	echo "deps: install these packages (names in Debian): ${missing[*]}" >&2
	exit 1
fi
if ((EUID)); then
	echo "deps: missing ${missing[*]}; as root run: apt-get install ${missing[*]}" >&2
	exit 1
fi

echo "deps: installing ${missing[*]}"
export DEBIAN_FRONTEND=noninteractive
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
log=$tmp/log
# Tests start their own servers. Packages use these commands to start a service, now or at boot, so they do nothing here.
for command in invoke-rc.d update-rc.d deb-systemd-invoke deb-systemd-helper; do
	ln -s /bin/true "$tmp/$command"
done
apt_options=(-o DPkg::Lock::Timeout=300 -o Acquire::Retries=3 -o "DPkg::Path=$tmp:/usr/sbin:/usr/bin:/sbin:/bin")
if ! { apt-get "${apt_options[@]}" update && apt-get "${apt_options[@]}" install -y --no-install-recommends "${missing[@]}"; } >"$log" 2>&1; then
	cat "$log" >&2
	echo "deps: apt-get could not install ${missing[*]}" >&2
	exit 1
fi
