/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Tells a container that policy has denied its packet (ADR 144). answer_denied() makes the answers
 * and sends them to from_container, where send_answer() delivers them without a verdict.
 */
#pragma once

#include "packet/again.h"
#include "packet/answer.h"
#include "container/deliver.h"
#include "nat/refusal.h"

#define ICMP_FILTERED 13    /* the code "administratively prohibited" of ICMP_UNREACHABLE */
#define ICMPV6_PROHIBITED 1 /* the same of ICMPV6_UNREACHABLE */
#define TCP_RST_ACK 0x14

#define DENIALS_AT_ONCE 200
#define DENIAL_NS (NS_PER_SECOND / 100)

/* For the address of a client, the time until which earlier answers use up its rate. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, union addr);
	__type(value, __u64);
} denials SEC(".maps");

/* The way of an answer. It is the mark that mark_again() keeps. */
enum answer_way {
	ANSWER_NOWHERE = 0,
	ANSWER_BACK = MARK_ADOPTED, /* into the container of this interface */
	ANSWER_BY_HOST = MARK_REPLY,
	ANSWER_TO_NODE = MARK_BY_TUNNEL,
};

/*
 * Does the same as drop() for the reason from judge(). It returns RESULT_DENIED if the sender may
 * get an answer. p must come from the side that opens its flow.
 */
static __always_inline enum result deny(struct __sk_buff *skb, const struct packet *p,
					const struct trace *t, enum reason reason)
{
	enum result result = drop(skb, p, t, reason);
	bool by_rules = reason == REASON_POLICY_DEFAULT_DENY || reason == REASON_POLICY_DENIED ||
			reason == REASON_POLICY_REVOKED;

	return answers_denials && by_rules ? RESULT_DENIED : result;
}

/* Reports whether p can open a flow, and an error would quote its ports. */
static __noinline bool expects_answer(struct __sk_buff *skb, const struct packet *p)
{
	bool whole;
	__u32 l4;

	if (!nat_may_open(p) || (p->flags & PKT_RELATED) || (p->tcp & CT_TCP_RST))
		return false;
	l4 = transport(skb, p, ETH_LEN, &whole);
	return l4 && l4 + L4_MIN <= ETH_LEN + QUOTED_BYTES;
}

/*
 * Returns the way to the sender of p. Only a known container has one, and only if a program has
 * checked its address. A new one on another node may be unknown here, and must try again.
 */
static __noinline enum answer_way way_to_sender(struct __sk_buff *skb, const struct packet *p)
{
	const struct endpoint_value *own = endpoint_find(p->ifindex);
	struct ct_side side = {};
	__u32 sender;
	__u64 peer;

	if (p->direction == DIR_EGRESS)
		return ANSWER_BACK; /* check_owner() has seen p */
	if (slaves || !own || (own->flags & ENDPOINT_ADOPTED) || from_host(skb))
		return ANSWER_NOWHERE;
	sender = find_sender(skb, p, &side.ifindex);
	if (sender != SENDER_AS_ADDRESS && sender != SENDER_NODE)
		return ANSWER_NOWHERE;
	peer = ipcache_peer(&p->src, p->ethertype, &side.ifindex);
	if ((peer & PEER_CIDR) || (__u32)peer < ID_FIRST_DYNAMIC || find_tunnel(skb, p, &side))
		return ANSWER_NOWHERE;
	if (sender == SENDER_NODE && routed_node(&p->src))
		return ANSWER_TO_NODE; /* crossing.h */
	return side_is_tunnelled(&side) ? ANSWER_TO_NODE : ANSWER_BY_HOST;
}

/* Reports whether the sender of p may get an answer now, and counts it. */
static __noinline bool may_answer(const struct packet *p)
{
	union addr client = p->src; /* in Linux 6.1, a key must be on the function's own stack */
	__u64 *until = bpf_map_lookup_elem(&denials, &client);
	__u64 unused = 0;

	if (!until) {
		bpf_map_update_elem(&denials, &client, &unused, BPF_NOEXIST);
		until = bpf_map_lookup_elem(&denials, &client);
	}
	return spend_rate(until, DENIALS_AT_ONCE, DENIAL_NS);
}

/* Undoes to_service(), so that p is what the client's socket has sent. It returns 0 or an error. */
static __noinline int restore_service(struct __sk_buff *skb, struct packet *p)
{
	const struct ct_value *ct = ct_of(p);

	return !ct || replace_dst(skb, p, (const union addr *)ct->service, ct->service_port) ||
	       replace_src(skb, p, (const union addr *)ct->client, ct->first_port);
}

/* Replaces p with the ICMP error. It returns 0 or an error. */
static __noinline long become_prohibited(struct __sk_buff *skb, const struct packet *p)
{
	struct answer m = {};
	struct ethernet was;

	m.icmp.type = is_mapped(&p->src) ? ICMP_UNREACHABLE : ICMPV6_UNREACHABLE;
	m.icmp.code = is_mapped(&p->src) ? ICMP_FILTERED : ICMPV6_PROHIBITED;
	return become_error(skb, &m, p) || bpf_skb_load_bytes(skb, 0, &was, sizeof(was)) ||
	       bpf_skb_store_bytes(skb, 0, was.src, 6, 0) ||
	       bpf_skb_store_bytes(skb, 6, was.dst, 6, 0);
}

/* Replaces that error with a RST for the SYN p. It returns 0 or an error. */
static __noinline long become_reset(struct __sk_buff *skb, const struct packet *p)
{
	struct answer m = {};

	m.tcp.ports.src = p->dst_port;
	m.tcp.ports.dst = p->src_port;
	m.tcp.acknowledged = bpf_htonl(p->last + 1);
	m.tcp.words = TCP_LEN / 4 << 4;
	m.tcp.flags = TCP_RST_ACK;
	answer_address(&m, p, PROTO_TCP, TCP_LEN);
	m.tcp_checksum = answer_checksum(&m, p, PROTO_TCP, TCP_LEN);
	return bpf_skb_adjust_room(skb, TCP_LEN - (__s32)ERROR_BYTES, BPF_ADJ_ROOM_MAC, 0) ||
	       answer_store(skb, &m, p, TCP_LEN);
}

/* Sends a copy of the answer to from_container or, with IPVLAN, into the container. */
static __noinline int send_copy(struct __sk_buff *skb, enum answer_way way)
{
	set_mark(skb, way);
	if (!slaves)
		mark_again(skb);
	return bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
}

/* Answers p, for which deny() has returned RESULT_DENIED. Global, so verified only once. */
__noinline enum result answer_denied(struct __sk_buff *skb, struct packet *p)
{
	enum answer_way way;

	if (!p || !expects_answer(skb, p))
		return DROP_REPORTED;
	way = way_to_sender(skb, p);
	if (!way || !may_answer(p))
		return DROP_REPORTED;
	if (((p->flags & PKT_SERVICE) && restore_service(skb, p)) || become_prohibited(skb, p))
		return DROP_REPORTED;
	send_copy(skb, way);
	/* Linux only notes an ICMP error that comes while connect() is still sending the SYN. */
	if ((p->flags & PKT_NUMBERED) && !become_reset(skb, p))
		send_copy(skb, way);
	return DROP_REPORTED;
}

/*
 * Reports whether skb comes from send_copy(), and restores its way. A container cannot forge that:
 * a veth pair clears the mark.
 */
static __always_inline bool is_answer(struct __sk_buff *skb, enum direction direction)
{
	return direction == DIR_EGRESS && answers_denials && comes_again(skb);
}

/* Delivers such a packet. It returns the same as deliver(). */
static __noinline enum result send_answer(struct __sk_buff *skb, const struct packet *p)
{
	enum answer_way way = skb->mark & MARK_MASK;

	if (way == ANSWER_BY_HOST)
		return pass(skb, DIR_EGRESS);
	set_mark(skb, 0);
	if (way == ANSWER_BACK) {
		count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), skb->len);
		bpf_skb_change_type(skb, 0); /* PACKET_HOST */
		return bpf_redirect_peer(p->ifindex, 0);
	}
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_EGRESS), skb->len);
	return RESULT_TO_NODE;
}
