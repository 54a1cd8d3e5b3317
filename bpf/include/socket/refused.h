/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Reports a socket that is refused before its first packet, as if that packet were dropped. */
#pragma once

#include "report/event.h"
#include "nat/service.h"

/* The interface of each container, by the cookie of its network namespace. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1 << 14);
	__type(key, __u64);
	__type(value, __u32);
} containers SEC(".maps");

/* Sets the source of e to the address to which sk is bound. It returns false if there is none. */
static __always_inline bool take_bound_source(struct event *e, const struct bpf_sock *sk)
{
	union addr *src = (union addr *)e->src;

	if (e->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		src->w[2] = V4_MAPPED;
		src->w[3] = sk->src_ip4;
		return src->w[3];
	}
	src->w[0] = READ_ONCE(sk->src_ip6[0]);
	src->w[1] = READ_ONCE(sk->src_ip6[1]);
	src->w[2] = READ_ONCE(sk->src_ip6[2]);
	src->w[3] = READ_ONCE(sk->src_ip6[3]);
	return src->d[0] | src->d[1];
}

/* Describes the client in e. own is its endpoint, or NULL. A socket has no address until it sends.
 */
static __always_inline void describe_client(struct event *e, const struct bpf_sock *sk,
					    const struct service_config *cfg,
					    const struct endpoint_value *own)
{
	bool ipv4 = e->ethertype == bpf_htons(ETHERTYPE_IPV4);
	bool bound = take_bound_source(e, sk);
	union addr *src = (union addr *)e->src;

	e->src_port = bpf_htons(sk->src_port);
	if (e->ifindex == LOOPBACK) {
		e->src_peer = ID_HOST;
		if (!bound && ipv4)
			src->w[3] = ((const union addr *)cfg->source4)->w[3];
		else if (!bound)
			addr_copy(src, cfg->source6);
	} else if (own) {
		e->src_peer = own->identity;
		e->endpoint = own->id;
		if (ipv4)
			src->w[3] = own->ipv4;
		else
			__builtin_memcpy(src, own->ipv6, 16);
	} else {
		e->src_peer = ID_UNMANAGED;
	}
}

/*
 * Reports that the socket of ctx gets no backend for an address and port. Network namespaces
 * without an endpoint have one share of the events together.
 */
static __always_inline void report_refused(struct bpf_sock_addr *ctx, const union addr *to,
					   __be16 port)
{
	const struct service_config *cfg = service_config_get();
	__u64 netns = bpf_get_netns_cookie(ctx);
	const __u32 *known = bpf_map_lookup_elem(&containers, &netns);
	const struct bpf_sock *sk = ctx->sk;
	__u32 ifindex = known ? *known : 0;
	struct report *r;

	if (!cfg || !sk)
		return;
	if (netns == cfg->netns) {
		/* Probes are no flows, and the proxies report their own failures. */
		if ((sk->mark & MARK_MASK) == MARK_PROBE ||
		    (sk->mark & MARK_MASK) == MARK_FROM_PROXY)
			return;
		ifindex = LOOPBACK;
	}
	r = reserve_drop(HOLDER_ID(ifindex, ifindex ? DIR_EGRESS : DIR_INGRESS), 0,
			 REASON_NO_BACKEND);
	if (!r)
		return;
	addr_copy(r->event.dst, to);
	r->event.dst_port = port;
	r->event.ifindex = ifindex;
	r->event.protocol = ctx->protocol;
	r->event.ethertype = is_mapped(to) ? bpf_htons(ETHERTYPE_IPV4) : bpf_htons(ETHERTYPE_IPV6);
	r->event.dscp = ctx->protocol == PROTO_TCP ? EVENT_OPENS : 0;
	describe_client(&r->event, sk, cfg, bpf_map_lookup_elem(&endpoints, &ifindex));
	bpf_ringbuf_submit(r, 0);
}
