/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * An address that an endpoint learned from DNS stays open after it has expired, while the
 * endpoint has a connection to it. Conntrack cannot be searched by address, so the map
 * `fqdn_flows` has the ports of a few flows, and conntrack says whether they still exist.
 * bpf/fqdn_flows.go does the same in Go.
 */
#pragma once

#include "track/conntrack.h"

enum flow_state {
	FLOW_GONE,
	FLOW_CLOSED, /* but conntrack still has it, for tcp_closing_seconds */
	FLOW_UNANSWERED,
	FLOW_CONNECTED,
};

static __always_inline struct fqdn_key fqdn_key_of(const struct packet *p, __u32 endpoint)
{
	struct fqdn_key key = { .endpoint = endpoint };

	__builtin_memcpy(key.addr, p->dst.b, 16);
	return key;
}

/*
 * Returns the enum flow_state of the flow in a slot, from the source of p to its
 * destination. Global, so verified only once.
 */
__noinline int fqdn_flow_state(const struct packet *p, __u64 slot)
{
	__be16 src = bpf_htons(slot >> 16), dst = bpf_htons(slot);
	const struct ct_value *ct;
	__u32 side;

	if (!p || !slot)
		return FLOW_GONE;
	side = ct_src_side(p); /* the addresses differ, so the ports do not matter */
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		struct ct4_key key = ct4_key_of(p, side);

		key.protocol = slot >> 32;
		key.port[0] = side ? dst : src;
		key.port[1] = side ? src : dst;
		ct = bpf_map_lookup_elem(&ct4, &key);
	} else {
		struct ct6_key key __attribute__((aligned(8)));

		ct6_key_of(&key, p, side);
		key.protocol = slot >> 32;
		key.port[0] = side ? dst : src;
		key.port[1] = side ? src : dst;
		ct = bpf_map_lookup_elem(&ct6, &key);
	}
	if (!ct || ct_expired(ct, now_seconds()) ||
	    (ct->flags & (CT_UNJUDGED | CT_DENIED | CT_ORIGIN)) != side)
		return FLOW_GONE;
	if (ct_ended(ct))
		return ct_only_waits(ct) ? FLOW_GONE : FLOW_CLOSED;
	return ct->flags & CT_SEEN_REPLY ? FLOW_CONNECTED : FLOW_UNANSWERED;
}

/*
 * Reports whether the destination of p has expired for an endpoint, but stays open. If some
 * connections have no slot, a flow that has just closed counts too: until conntrack forgets
 * it, the DNS proxy has time to give its slot to another one. Global, so verified only once.
 */
__noinline int fqdn_held(const struct packet *p, __u32 endpoint)
{
	const struct fqdn_flows *flows;
	const struct fqdn_value *names;
	__u32 now = now_seconds();
	struct fqdn_key key;
	int i;

	if (!p)
		return false;
	key = fqdn_key_of(p, endpoint);
	names = bpf_map_lookup_elem(&fqdn, &key);
	if (!names)
		return false;
	for (i = 0; i < FQDN_PAIRS; i++)
		if (names->class[i] && (__s32)(names->expires[i] - now) <= 0)
			break;
	flows = i < FQDN_PAIRS ? bpf_map_lookup_elem(&fqdn_flows, &key) : 0;
	if (!flows)
		return false;
	for (i = 0; i < FQDN_FLOWS; i++) {
		int state = fqdn_flow_state(p, flows->slot[i]);

		if (state == FLOW_CONNECTED || (state != FLOW_GONE && flows->more))
			return true;
	}
	return false;
}

/*
 * Gives a slot to the flow that p has opened because of a DNS name. Global, so verified only
 * once.
 */
__noinline int fqdn_note_flow(const struct packet *p, __u32 endpoint)
{
	struct fqdn_flows first = {}, *flows;
	struct fqdn_key key;
	__u64 slot;

	if (!p)
		return 0;
	key = fqdn_key_of(p, endpoint);
	slot = (__u64)p->protocol << 32 | (__u64)bpf_ntohs(p->src_port) << 16 |
	       bpf_ntohs(p->dst_port);
	flows = bpf_map_lookup_elem(&fqdn_flows, &key);
	if (!flows) {
		bpf_map_update_elem(&fqdn_flows, &key, &first, BPF_NOEXIST);
		flows = bpf_map_lookup_elem(&fqdn_flows, &key);
		if (!flows)
			return 0;
	}
	for (int i = 0; i < FQDN_FLOWS; i++) {
		__u64 old = *(volatile __u64 *)&flows->slot[i];

		if (old == slot)
			return 0;
		if (fqdn_flow_state(p, old) <= FLOW_CLOSED &&
		    __sync_val_compare_and_swap(&flows->slot[i], old, slot) == old)
			return 0;
	}
	flows->more = 1;
	return 0;
}
