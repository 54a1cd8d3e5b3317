/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The ICMP error for a translated reply that is too long for its route. It enters the node like a
 * router's error, so it is translated and delivered to a backend of any kind.
 */
#pragma once

#include "packet/answer.h"
#include "report/event.h"
#include "packet/rewrite.h"
#include "peer/seals.h"

#define ICMPV6_TOO_BIG 2

/* Returns the length of the longest IP packet that the interface makes of p. */
static __noinline __u32 wire_length(struct __sk_buff *skb, const struct packet *p)
{
	__u8 words = L4_MIN / 4 << 4; /* as in a TCP header */
	bool whole;
	__u32 l4;

	if (!skb->gso_size)
		return skb->len - ip_offset(p);
	l4 = transport(skb, p, ip_offset(p), &whole);
	if (p->protocol == PROTO_TCP)
		bpf_skb_load_bytes(skb, l4 + 12, &words, sizeof(words));
	return l4 - ip_offset(p) + (words >> 4) * 4 + skb->gso_size;
}

/*
 * Reports whether p fits the MTU of an interface, or each of its segments does. bpf_check_mtu alone
 * passes any GSO packet. With BPF_MTU_CHK_SEGS it needs the offset of the transport header, which
 * the kernel may not have set at ingress.
 */
static __noinline bool fits_link(struct __sk_buff *skb, const struct packet *p, __u32 ifindex)
{
	__u32 mtu = 0;

	bpf_check_mtu(skb, ifindex, &mtu, 0, 0);
	return wire_length(skb, p) <= mtu;
}

/* Replaces p, which leaves the node, with the error. Global, so verified only once. */
__noinline enum result tell_too_long(struct __sk_buff *skb, const struct packet *p, __u32 mtu)
{
	struct answer m = { .icmp.sequence = bpf_htons(mtu) };
	long err;

	if (!p)
		return DROP_UNREACHABLE;
	m.icmp.type = is_mapped(&p->src) ? ICMP_UNREACHABLE : ICMPV6_TOO_BIG;
	m.icmp.code = is_mapped(&p->src) ? ICMP_FRAGMENTATION_NEEDED : 0;
	err = become_error(skb, &m, p);
	if (!err && ip_offset(p)) /* the interface accepts only its own MAC address */
		err = bpf_skb_load_bytes(skb, 6, &m, 6) ?: bpf_skb_store_bytes(skb, 0, &m, 6, 0);
	if (err)
		return drop_failed(skb, p, REASON_MALFORMED, DIR_EGRESS);
	mark_sealed(skb); /* its source may be another node */
	return bpf_redirect(skb->ifindex, BPF_F_INGRESS);
}
