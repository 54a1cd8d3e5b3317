/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The messages that silence a node whose log is behind. They need no agent on that node.
 * ADR 87 has the protocol.
 */
#pragma once

#include "report/event.h"
#include "maps/maps_l2.h"
#include "packet/packet.h"
#include "packet/siphash.h"

#define L2_MESSAGE_END (ETH_LEN + sizeof(struct l2_message))

static __always_inline long l2_load_move(struct __sk_buff *skb, __u32 i, struct l2_move *move)
{
	return bpf_skb_load_bytes(skb, L2_MESSAGE_END + i * sizeof(*move), move, sizeof(*move));
}

/*
 * Returns the tag for m and for the moves in skb, or 0 if it cannot be computed. peer is the other
 * node. Global, so verified only once.
 */
__noinline __u64 l2_tag(struct __sk_buff *skb, const struct l2_message *m, __u64 peer)
{
	const struct l2_secret *secret = bpf_map_lookup_elem(&l2_secrets, &peer);
	struct l2_move move;
	struct siphash h;

	if (!m || !secret || m->moves > L2_MOVES_MAX)
		return 0;
	h = siphash_begin(secret->k0, secret->k1);
	siphash_add(&h, &m->cluster, sizeof(*m) / 8 - 1);
	for (__u32 i = 0; i < L2_MOVES_MAX && i < m->moves; i++) {
		if (l2_load_move(skb, i, &move))
			return 0;
		siphash_add(&h, &move, sizeof(move) / 8);
	}
	return siphash_end(&h);
}

/*
 * Takes move i of a claim. It returns 1 if this node has the address from an earlier revision, 0 if
 * not, and -1 if it cannot note the move. Global, so verified only once.
 */
__noinline int l2_silence(struct __sk_buff *skb, __u32 i)
{
	const struct l2_address *own;
	struct l2_move move;
	const __u64 *noted;

	if (l2_load_move(skb, i, &move))
		return -1;
	own = bpf_map_lookup_elem(&l2_addresses, move.addr);
	if (!own || own->revision >= move.revision)
		return 0;
	noted = bpf_map_lookup_elem(&l2_silenced, move.addr);
	if (noted && *noted >= move.revision)
		return 1;
	return bpf_map_update_elem(&l2_silenced, move.addr, &move.revision, BPF_ANY) ? -1 : 1;
}

/*
 * Handles a frame of ETHERTYPE_L2. It answers a hello that knows of a newer move, and takes and
 * confirms a claim. The agent gets all other messages. Global, so verified only once.
 */
__noinline enum result l2_receive(struct __sk_buff *skb)
{
	const struct l2_link *link = l2_link_find(0, skb->ifindex);
	const struct l2_config *cfg = l2_config_get();
	struct ethernet *eth;
	struct l2_message m;
	int released = 0;
	__u64 peer;

	if (!cfg || !link || bpf_skb_load_bytes(skb, ETH_LEN, &m, sizeof(m)) ||
	    m.cluster != cfg->cluster)
		return TC_ACT_UNSPEC;
	peer = m.node;
	if (m.kind == L2_CLAIM) {
		if (m.session != cfg->session || !m.tag || m.tag != l2_tag(skb, &m, peer))
			return drop_unparsed(skb, REASON_TUNNEL_STRANGER, DIR_INGRESS);
		for (__u32 i = 0; i < L2_MOVES_MAX && i < m.moves; i++)
			released |= l2_silence(skb, i);
		if (released < 0) /* without a confirmation, the sender reports it */
			return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
		m.kind = released ? L2_RELEASED : L2_TAKEN;
		m.about = m.tag;
	} else if (m.kind == L2_HELLO && m.about > cfg->revision) {
		m.about = 0;
	} else {
		return TC_ACT_UNSPEC;
	}
	m.moves = 0;
	m.node = cfg->node;
	m.session = cfg->session;
	m.revision = cfg->revision;
	m.tag = m.kind == L2_HELLO ? 0 : l2_tag(skb, &m, peer);
	if (bpf_skb_change_tail(skb, L2_MESSAGE_END, 0) ||
	    bpf_skb_store_bytes(skb, ETH_LEN, &m, sizeof(m), 0))
		return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
	eth = header(skb, ETH_LEN);
	if (!eth || (eth->src[0] & 1))
		return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
	__builtin_memcpy(eth->dst, eth->src, 6);
	if (m.kind == L2_RELEASED)
		__builtin_memset(eth->dst, 0xff, 6);
	__builtin_memcpy(eth->src, link->mac, 6);
	return bpf_redirect(skb->ifindex, 0);
}
