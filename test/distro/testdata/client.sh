#!/bin/sh
# A client outside the cluster: a network namespace of machine a that has the second card.
#   client.sh plug     makes the namespace
#   client.sh long     keeps one connection, and writes its answers to /run/long
#   client.sh short    makes one connection after the other, and writes "good" or "bad" for each to /run/short
set -eu
case $1 in
plug)
	ip netns add client
	ip link set enp0s3 netns client
	ip -n client link set enp0s3 up
	ip -n client link add link enp0s3 name lan up type vlan id 100
	ip -n client address add 192.0.2.100/24 dev lan
	;;
long)
	while busybox sleep 1; do echo hello; done | ip netns exec client busybox nc 192.0.2.200 80 >/run/long
	;;
short)
	while busybox sleep 1; do
		if [ "$(echo hello | ip netns exec client busybox timeout 60 busybox nc 192.0.2.200 80)" = hello ]; then echo good; else echo "bad at $(date +%T)"; fi
	done >/run/short
	;;
esac
