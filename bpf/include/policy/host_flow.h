/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The open flows of the node itself, under ENDPOINT_STRICT. Each has a record with CT_HOST, and is
 * judged again when the generation changes, in the direction in which it was opened. A connection
 * that is older than the policy has no record, so the node's sockets say who has opened it.
 */
#pragma once

#include "packet/hint.h"
#include "track/record.h"
#include "policy/host_open.h"
#include "policy/policy.h"
#include "policy/proxy.h"

static __always_inline bool is_link_local6(const union addr *a)
{
	return (a->w[0] & bpf_htonl(0xffc00000)) == bpf_htonl(0xfe800000);
}

/*
 * Returns the narrowest range of a rule that contains a, if ref tells that range from the rest of
 * the world; else 0.
 */
static __noinline __u64 named_range(const struct policy_ref *ref, const union addr *a)
{
	struct ipcache_lpm_key prefix = { .prefixlen = 128 };
	const struct ipcache_value *v;
	__u64 peer;

	__builtin_memcpy(prefix.addr, a->b, sizeof(prefix.addr));
	v = bpf_map_lookup_elem(&ipcache_lpm, &prefix);
	peer = v ? v->peer : 0;
	return (peer & PEER_CIDR) && (class_of(ref->scope, peer, 0) & CLASS_OWN) ? peer : 0;
}

/* Does the work of decide() for the node's rules. far is the address of the other side. */
static __always_inline enum reason decide_for_host(const struct policy_ref *ref, __u64 peer,
						   const union addr *far, const struct packet *p,
						   __be16 port, struct trace *t)
{
	enum reason reason =
		decide(ref, t->direction == DIR_INGRESS ? ingress_peer(peer) : peer, p, port, t);
	__u64 range;

	if (reason != REASON_POLICY_DEFAULT_DENY || !is_remote_node(peer) || !is_link_local6(far))
		return reason;
	/* A rule for fe80::/10 means all neighbours, also those that are nodes. */
	range = named_range(ref, far);
	return range ? decide(ref, range, p, port, t) : reason;
}

/* Returns ct if it is the live record of a flow of the node, else NULL. ct may be NULL. */
static __always_inline struct ct_value *if_of_host(struct ct_value *ct)
{
	return if_judged(ct) && (ct->flags & CT_HOST) && !ct_expired(ct, now_seconds()) ? ct : 0;
}

/* Compares the lower halves. The upper half of a flow's generation is for sender_mark(). */
static __always_inline bool is_same_generation(__u32 a, __u32 b)
{
	return (__u16)a == (__u16)b;
}

/* Who has opened a connection of the node. */
enum opener {
	OPENER_NONE = 0, /* no socket of the node has it, so the node only forwards it */
	OPENER_NODE,
	OPENER_OTHER,
	OPENER_LIKELY_NODE, /* both ports are ephemeral: a listener may have closed since */
};

#define FIRST_EPHEMERAL 32768 /* the default of Linux; other systems begin later */

/*
 * Finds out who has opened the TCP connection of p. in says that p goes to the node. Linux does not
 * tell that about a socket. So it is the other side if somebody listens at the node's port, or if
 * only the other side has an ephemeral port. Global, so verified only once.
 */
__noinline enum opener find_opener(struct __sk_buff *skb, const struct packet *p, bool in)
{
	struct bpf_sock_tuple tuple = {};
	__u32 size = sizeof(tuple.ipv6), state;
	__be16 near_port, far_port, *from_port = &tuple.ipv6.sport;
	const struct bpf_sock *full;
	struct bpf_sock *sk;
	bool of_agent;

	if (!p)
		return OPENER_NONE;
	near_port = in ? p->dst_port : p->src_port;
	far_port = in ? p->src_port : p->dst_port;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		size = sizeof(tuple.ipv4);
		from_port = &tuple.ipv4.sport;
		tuple.ipv4.saddr = in ? p->src.w[3] : p->dst.w[3];
		tuple.ipv4.daddr = in ? p->dst.w[3] : p->src.w[3];
		tuple.ipv4.dport = near_port;
	} else {
		__builtin_memcpy(tuple.ipv6.saddr, in ? p->src.w : p->dst.w, 16);
		__builtin_memcpy(tuple.ipv6.daddr, in ? p->dst.w : p->src.w, 16);
		tuple.ipv6.dport = near_port;
	}
	*from_port = far_port;
	sk = bpf_skc_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return OPENER_NONE;
	state = sk->state;
	full = bpf_sk_fullsock(sk);
	of_agent = full && (full->mark & MARK_SOCKET_MASK) == MARK_CLUSTER;
	bpf_sk_release(sk);
	if (state == SOCKET_LISTEN || state == SOCKET_TIME_WAIT || of_agent)
		return OPENER_NONE;
	*from_port = 0; /* no connection has that port, so only a listener matches */
	sk = bpf_skc_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	if (sk) {
		bpf_sk_release(sk);
		return OPENER_OTHER;
	}
	if (bpf_ntohs(far_port) < FIRST_EPHEMERAL)
		return OPENER_NODE;
	return bpf_ntohs(near_port) < host_firewall_get().first_ephemeral ? OPENER_OTHER :
									    OPENER_LIKELY_NODE;
}

/*
 * Notes a verdict of the node's rules in the record of p's flow, unless a container has that flow.
 * identity counts with CT_HIDDEN. Global, so verified only once.
 */
__noinline int host_remember(const struct packet *p, __u32 generation, __u32 flags, __u32 identity)
{
	struct ct_value *ct;

	if (!p)
		return 0;
	ct = ct_claim(p, ct_of(p), 0);
	if (!ct || ct_has_container(ct))
		return 0;
	ct->src_identity = identity;
	ct_set_judged(ct, (struct judged){ generation, flags });
	return ct_follow(ct, p, ct_src_side(p), now_seconds());
}

/*
 * Returns the flags for a TCP connection without a record, or 0 if p does not show that the node
 * has it, or who has opened it. in says that p goes to the node. Global, so verified only once.
 */
__noinline __u32 adoption_flags(struct __sk_buff *skb, const struct packet *p, bool in)
{
	enum opener opener = find_opener(skb, p, in);
	__u32 flags, hint;

	if (!p || opener == OPENER_NONE)
		return 0;
	flags = CT_HOST | (ct_src_side(p) ^ (in != (opener == OPENER_OTHER)));
	if (opener == OPENER_LIKELY_NODE)
		flags |= CT_UNSURE;
	if (opener == OPENER_OTHER && is_other_node(in ? &p->src : &p->dst)) {
		/* Only the client's packets show whether that node forwards them. */
		if (!in)
			return 0;
		hint = ttl_of(skb, p) == 1 ? 0 : hint_read(skb, p); /* see host_hint() */
		flags |= hint == CT_UNSURE ? CT_HIDDEN : hint;
	}
	return flags;
}

/*
 * Sets the peers of t for p, which belongs to the flow ct. in says that p goes to the node. A
 * container of another node whose name has not been seen is PEER_SOME_POD. Global, so verified only
 * once.
 */
__noinline int find_flow_peers(const struct packet *p, const struct ct_value *ct, bool in,
			       struct trace *t)
{
	__u32 ifindex;
	__u64 peer;

	if (!p || !ct || !t)
		return 0;
	if (t->direction == DIR_INGRESS && (ct->flags & CT_FORWARDED))
		peer = origin_peer(p, &ifindex);
	else if (t->direction == DIR_EGRESS || !(ct->flags & CT_HIDDEN))
		peer = ipcache_peer(in ? &p->src : &p->dst, p->ethertype, &ifindex);
	else if (ct->src_identity == ID_WORLD)
		peer = world_peer(p->ethertype);
	else
		peer = ct->src_identity ?: PEER_SOME_POD;
	t->src_peer = in ? peer : ID_HOST;
	t->dst_peer = in ? ID_HOST : peer;
	return 0;
}

/*
 * Reports whether a rule allows p's peer to open a connection to the node's port. It overwrites the
 * results of decide() in t.
 */
static __always_inline bool may_be_inbound(const struct endpoint_value *host, __u64 peer,
					   const struct packet *p, bool in, struct trace *t)
{
	decide(&host->ingress, ingress_peer(peer), p, in ? p->dst_port : p->src_port, t);
	return t->verdict == VERDICT_ALLOW;
}

/*
 * Returns 0, the reason to drop p, or REASON_STALE, for an open flow with these flags. t has its
 * peers, and the direction in which it was opened. in says that p goes to the node. Global, so
 * verified only once.
 */
__noinline enum reason judge_host_flow(const struct packet *p, __u32 flags, bool in,
				       struct trace *t)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);
	const struct policy_ref *ref;
	enum reason reason;
	bool inbound, unsure = false;
	__be16 port;
	__u64 peer;

	if (!p || !t || !host)
		return 0;
	inbound = t->direction == DIR_INGRESS;
	ref = inbound ? &host->ingress : &host->egress;
	port = in == inbound ? p->dst_port : p->src_port;
	peer = in ? t->src_peer : t->dst_peer;
	if (inbound && is_remote_node(peer))
		unsure = may_deny(ref, p, port, t, flags);
	else if (!inbound && (flags & CT_UNSURE))
		unsure = may_be_inbound(host, peer, p, in, t);
	reason = decide_for_host(ref, peer, in ? &p->src : &p->dst, p, port, t);
	/* Without a deny rule, a flow stays if it may be another one that a rule allows. */
	if (reason == REASON_POLICY_DEFAULT_DENY &&
	    (inbound ? peer == PEER_SOME_POD && ref->class_lens : unsure))
		reason = 0;
	reason = audit(ref, t, reason);
	if (!reason && ((inbound && unsure) || may_be_excluded(ref, peer)))
		reason = refuse_unknown(ref, t);
	return endpoint_is(host, LOOPBACK) ? reason : REASON_STALE;
}

/*
 * Returns 0, or the reason to drop p, which belongs to the node's flow ct. t->direction says
 * whether p goes to the node, and afterwards whose rules have decided.
 */
static __always_inline enum reason follow_host_flow(const struct packet *p, struct ct_value *ct,
						    struct trace *t)
{
	struct judged judged = ct_judged(ct);
	bool in = t->direction == DIR_INGRESS;
	enum reason reason = REASON_STALE;
	__u32 src = ct_src_side(p);

	if (!(judged.flags & CT_EXEMPT) &&
	    ((judged.flags & CT_DENIED) ||
	     !is_same_generation(judged.generation, generation_sum(p)))) {
		judged.generation = generation_sum_acquire(p);
		t->direction = in == (src == (judged.flags & CT_ORIGIN)) ? DIR_INGRESS : DIR_EGRESS;
		find_flow_peers(p, ct, in, t);
		for (int i = 0; i < JUDGE_TRIES && reason == REASON_STALE; i++)
			reason = judge_host_flow(p, judged.flags, in, t);
		if (t->src_peer == PEER_SOME_POD)
			t->src_peer = ID_UNMANAGED;
		if (t->dst_peer == PEER_SOME_POD)
			t->dst_peer = ID_UNMANAGED;
		if (reason == REASON_STALE)
			return REASON_NO_ENDPOINT;
		judged.flags = reason ? judged.flags | CT_DENIED : judged.flags & ~CT_DENIED;
		ct_set_judged(ct, judged);
		if (reason)
			return REASON_POLICY_REVOKED;
	}
	ct_follow(ct, p, src, now_seconds());
	return 0;
}
