/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The ICMP error for a translated reply that is too long for its route. It enters the node like a
 * router's error, so it is translated and delivered to a backend of any kind.
 */
#pragma once

#include "report/event.h"
#include "packet/rewrite.h"
#include "peer/seals.h"

#define ICMPV6_TOO_BIG 2
#define BEYOND_HEADERS 128 /* more than the link's header and the IP header together */

struct too_long {
	union {
		struct ipv6 ip6;
		struct {
			__u8 unused[IPV6_LEN - IPV4_LEN];
			struct ipv4 ip4;
		};
	};
	struct icmp icmp;
	__u8 quoted[64];
};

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

/* Writes the headers of m, which goes back to the source of p. */
static __always_inline void too_long_fill(struct too_long *m, const struct packet *p)
{
	const __u32 size = sizeof(*m) - IPV6_LEN;

	if (is_mapped(&p->src)) {
		m->ip4.version_ihl = 0x45;
		m->ip4.length = bpf_htons(IPV4_LEN + size);
		m->ip4.ttl = 64;
		m->ip4.protocol = PROTO_ICMP;
		m->ip4.src = p->dst.w[3];
		m->ip4.dst = p->src.w[3];
		m->ip4.checksum = fold((__u32)bpf_csum_diff(0, 0, &m->ip4, IPV4_LEN, 0));
		m->icmp.type = ICMP_UNREACHABLE;
		m->icmp.code = ICMP_FRAGMENTATION_NEEDED;
		m->icmp.checksum = fold((__u32)bpf_csum_diff(0, 0, &m->icmp, size, 0));
		return;
	}
	m->ip6.version_class_flow = bpf_htonl(0x60000000);
	m->ip6.length = bpf_htons(size);
	m->ip6.next = PROTO_ICMPV6;
	m->ip6.hops = 64;
	__builtin_memcpy(m->ip6.src, p->dst.b, 16);
	__builtin_memcpy(m->ip6.dst, p->src.b, 16);
	m->icmp.type = ICMPV6_TOO_BIG;
	m->icmp.checksum = fold(
		(__u32)bpf_csum_diff(0, 0, m->ip6.src, 32 + size, bpf_htonl(size + PROTO_ICMPV6)));
}

/* Replaces p, which leaves the node, with the error. Global, so verified only once. */
__noinline enum result tell_too_long(struct __sk_buff *skb, const struct packet *p, __u32 mtu)
{
	struct too_long m __attribute__((aligned(8))) = { .icmp.sequence = bpf_htons(mtu) };
	__u32 at, size;
	long err;

	if (!p)
		return DROP_UNREACHABLE;
	at = ip_offset(p);
	size = is_mapped(&p->src) ? sizeof(m) - sizeof(m.unused) : sizeof(m);
	/*
	 * The sender may have left its checksum to the device, which would write it into the error.
	 * The kernel forgets that when the start of the transport header is removed.
	 */
	err = bpf_skb_load_bytes(skb, at, m.quoted, sizeof(m.quoted))	      ?:
		      bpf_skb_change_tail(skb, at + BEYOND_HEADERS + size, 0) ?:
		      bpf_skb_adjust_room(skb, -BEYOND_HEADERS, BPF_ADJ_ROOM_MAC, 0);
	too_long_fill(&m, p);
	if (!err && is_mapped(&p->src))
		err = bpf_skb_store_bytes(skb, at, &m.ip4, sizeof(m) - sizeof(m.unused),
					  BPF_F_RECOMPUTE_CSUM);
	else if (!err)
		err = bpf_skb_store_bytes(skb, at, &m, sizeof(m), BPF_F_RECOMPUTE_CSUM);
	if (!err && at) /* the interface accepts only its own MAC address */
		err = bpf_skb_load_bytes(skb, 6, &m, 6) ?: bpf_skb_store_bytes(skb, 0, &m, 6, 0);
	if (err)
		return drop_unparsed(skb, REASON_MALFORMED, DIR_EGRESS);
	mark_sealed(skb); /* its source may be another node */
	return bpf_redirect(skb->ifindex, BPF_F_INGRESS);
}
