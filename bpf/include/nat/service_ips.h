/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Tells a connection to a service that the programs do not know from one that the host translates.
 */
#pragma once

#include "nat/nat.h"

enum address_use {
	ADDRESS_SHARED,	   /* of a service, and perhaps of another machine */
	ADDRESS_EXCLUSIVE, /* only of services */
	ADDRESS_OWN,	   /* of the host */
};

/* The addresses of services and of the host. The agent adds one after its rows of `host_flows`. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, __u8);
} service_ips SEC(".maps");

/* Connections to these addresses that the host translates, because kube-proxy has accepted them. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct nat_key);
	__type(value, __u8);
} host_flows SEC(".maps");

#define PING_PORTS 15

struct ping_port {
	__be16 port;
	__u8 protocol; /* 0: the end of the list */
	__u8 pad;
};

struct ping_address {
	__u32 routed; /* not 0: a BGP advertisement covers it, so not only its owner answers */
	struct ping_port ports[PING_PORTS]; /* one of each service with the address */
};

/* The announced addresses, for ping.h. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, struct ping_address);
} ping_addresses SEC(".maps");

static __noinline bool is_host_flow(const struct packet *p)
{
	struct nat_key key = nat_key_of(p, NAT_IN);

	return bpf_map_lookup_elem(&host_flows, &key);
}
