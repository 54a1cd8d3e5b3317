/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The maps of l2.h. Package bpf pins them. */
#pragma once

#include "maps/abi_l2.h"

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, struct l2_address);
} l2_addresses SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1024);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct l2_link_key);
	__type(value, struct l2_link);
} l2_links SEC(".maps");

/* The revision at which an address has moved away, as a claim says. The programs add the rows. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, __u64);
} l2_silenced SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, struct l2_previous);
} l2_previous SEC(".maps");

/* By the number of the other node. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct l2_secret);
} l2_secrets SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct l2_config);
} l2_config SEC(".maps");

/* Returns NULL unless an L2 policy selects this node. */
static __always_inline const struct l2_config *l2_config_get(void)
{
	__u32 zero = 0;
	const struct l2_config *cfg = bpf_map_lookup_elem(&l2_config, &zero);

	return cfg && cfg->revision ? cfg : 0;
}

static __always_inline const struct l2_link *l2_link_find(__u64 interfaces, __u32 ifindex)
{
	struct l2_link_key key = { .interfaces = interfaces, .ifindex = ifindex };

	return bpf_map_lookup_elem(&l2_links, &key);
}
