/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Chooses the same backend for a flow on every node. */
#pragma once

#include "nat/service.h"

const volatile __u32 maglev_places = 0; /* size of a table; 0: a backend is chosen at random */

/*
 * The tables: for each set, maglev_places slot numbers of type __u16. The map is removed
 * with the programs.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, sizeof(__u64));
	__uint(value_size, sizeof(__u16));
} maglev SEC(".maps");

/*
 * Returns the place of a flow, which is the same on every node. With affinity, all flows of
 * a client have the same place.
 */
static __always_inline __u32 maglev_place(const struct packet *p, bool affinity)
{
	__u64 h = p->src.d[0] ^ (p->src.d[1] << 17 | p->src.d[1] >> 47);

	if (!affinity)
		h ^= p->src_port | (__u64)p->dst_port << 16;
	/* The end of MurmurHash3, which makes every bit affect the result. */
	h = (h ^ h >> 33) * 0xff51afd7ed558ccdULL;
	h = (h ^ h >> 33) * 0xc4ceb9fe1a85ec53ULL;
	return (h >> 32) * maglev_places >> 32;
}

/*
 * Sets *backend to the one that every node uses for p's flow. Without a table, it does not
 * change it.
 */
static __noinline void maglev_find(const struct packet *p, const struct frontend_value *f,
				   struct slot_value *backend)
{
	__u32 place = maglev_place(p, f->affinity_seconds);
	struct slot_key key = { .set = f->set };
	const struct slot_value *slot;
	const __u16 *table;

	if (place >= maglev_places) /* there are no tables */
		return;
	table = bpf_map_lookup_elem(&maglev, &key.set);
	if (!table)
		return;
	key.index = table[place];
	slot = bpf_map_lookup_elem(&slots, &key);
	if (!slot)
		return;
	*backend = *slot;
	if (bpf_map_lookup_elem(&slots, &key) != slot) /* the same check as in draw() */
		backend->port = 0;
}
