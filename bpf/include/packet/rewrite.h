/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Replaces an address and port in a packet, and updates all checksums that include them. An
 * ICMP error is changed in the same way as the flow of the packet that it quotes, and so is
 * the quoted packet.
 */
#pragma once

#include "maps/abi_service.h"
#include "packet/packet.h"

/*
 * An IP header that contains the address: that of the packet, or of the one that an ICMP
 * error quotes.
 */
struct place {
	union addr from;
	__u32 ip;	/* offset of the IP header */
	__u32 checksum; /* offset of another checksum with the address; 0: none */
	__u64 flags;	/* flags for bpf_l4_csum_replace */
	bool source;	/* replace the source address, not the destination */
	bool ipv4;
};

__noinline int put_address(struct __sk_buff *skb, const struct place *at, const union addr *to)
{
	__s64 changed;

	if (!at || !to)
		return -1;
	if (at->ipv4) {
		__u32 address = at->ip + (at->source ? 12 : 16);

		if (at->checksum && bpf_l4_csum_replace(skb, at->checksum, at->from.w[3], to->w[3],
							at->flags | sizeof(__be32)))
			return -1;
		if (bpf_l3_csum_replace(skb, at->ip + 10, at->from.w[3], to->w[3], sizeof(__be32)))
			return -1;
		return bpf_skb_store_bytes(skb, address, &to->w[3], sizeof(__be32), 0);
	}
	changed = bpf_csum_diff(&at->from, 16, to, 16, 0);
	if (at->checksum && bpf_l4_csum_replace(skb, at->checksum, 0, changed, at->flags))
		return -1;
	/*
	 * For an address in a pseudo header, the kernel assumes that IPv4's own checksum
	 * compensates the change. IPv6 has no such checksum, so the sum over the packet must be
	 * updated here. The same is true for a packet without a transport checksum, such as a
	 * later fragment.
	 */
	return bpf_skb_store_bytes(
		skb, at->ip + (at->source ? 8 : 24), to, 16,
		(at->flags & BPF_F_PSEUDO_HDR) || !at->checksum ? BPF_F_RECOMPUTE_CSUM : 0);
}

/*
 * Writes a port to offset at, and updates a checksum. flags are the same as in struct
 * place.
 */
static __always_inline long put_port(struct __sk_buff *skb, __u32 at, __be16 from, __be16 to,
				     __u32 checksum, __u64 flags)
{
	if (from == to)
		return 0;
	if (!checksum || bpf_l4_csum_replace(skb, checksum, from, to,
					     (flags & BPF_F_MARK_MANGLED_0) | sizeof(__be16)))
		return -1;
	return bpf_skb_store_bytes(skb, at, &to, sizeof(__be16), 0);
}

/* Returns the offset of the port or identifier in a transport header. */
static __always_inline __u32 port_offset(__u8 protocol, bool source)
{
	if (protocol == PROTO_ICMP || protocol == PROTO_ICMPV6)
		return 4;
	return source ? 0 : 2;
}

/*
 * Returns the offset of the checksum in a transport header; 0 if it cannot be updated in
 * parts.
 */
static __always_inline __u32 checksum_offset(__u8 protocol)
{
	switch (protocol) {
	case PROTO_TCP:
		return 16;
	case PROTO_UDP:
		return 6;
	case PROTO_ICMP:
	case PROTO_ICMPV6:
		return 2;
	}
	return 0;
}

/*
 * Returns the offset of the transport header of the packet whose IP header is at ip. It
 * returns 0 for a later fragment, and for IPv6 with extension headers other than a fragment
 * header. In the last case, *whole is false.
 */
static __noinline __u32 transport(struct __sk_buff *skb, const struct packet *p, __u32 ip,
				  bool *whole)
{
	__u8 h[8];

	*whole = true;
	if (bpf_skb_load_bytes(skb, ip, h, sizeof(h)))
		return 0;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4))
		return (h[6] & 0x1f) | h[7] ? 0 : ip + (h[0] & 15) * 4;
	ip += IPV6_LEN;
	if (h[6] == PROTO_FRAGMENT) { /* next header, 0, offset and flags, identifier */
		if (bpf_skb_load_bytes(skb, ip, h, sizeof(h)))
			return 0;
		if (h[2] | (h[3] & 0xf8))
			return 0;
		h[6] = h[0];
		ip += sizeof(h);
	}
	*whole = h[6] == p->protocol || ((p->flags & PKT_RELATED) && h[6] == PROTO_ICMPV6);
	return *whole ? ip : 0;
}

#define OF_SOURCE                                                                                  \
	(1U << 16) /* in addition to a port: the source is replaced, not the destination */

/*
 * Changes the packet that an ICMP error quotes. There, the source of the flow is the
 * destination. Call it before rewrite(), which changes p. Global, so verified only once.
 */
__noinline int rewrite_cited(struct __sk_buff *skb, struct packet *p, const union addr *to,
			     __u32 how)
{
	bool source = how & OF_SOURCE;
	struct place at = {};
	__u32 checksum, l4;
	__be16 port;
	bool whole;

	if (!p || !to)
		return -1;
	checksum = p->cited - sizeof(struct icmp) + 2;
	port = source ? p->src_port : p->dst_port;
	at.from = source ? p->src : p->dst;
	at.ip = p->cited;
	at.source = !source;
	at.ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	/*
	 * The change of IPv4's own checksum compensates that of the address, also in the sum
	 * over the message.
	 */
	at.checksum = at.ipv4 ? 0 : checksum;
	if (put_address(skb, &at, to))
		return -1;
	l4 = transport(skb, p, p->cited, &whole);
	if (!l4)
		return 0;
	return put_port(skb, l4 + port_offset(p->protocol, !source), port, how, checksum, 0);
}

/*
 * Reports whether the IP header of an ICMP error contains the address. A router on the way can
 * also send an error.
 */
static __always_inline bool has_address(struct __sk_buff *skb, const struct place *at)
{
	union addr a = at->from;

	if (at->ipv4)
		bpf_skb_load_bytes(skb, at->ip + (at->source ? 12 : 16), &a.w[3], 4);
	else
		bpf_skb_load_bytes(skb, at->ip + (at->source ? 8 : 24), &a, 16);
	return addr_equal(&a, &at->from);
}

/* Makes the source of its flow the sender of the ICMP error p, in the place of a router. */
static __noinline long rewrite_reporter(struct __sk_buff *skb, const struct packet *p)
{
	struct place at = { .from = p->src, .ip = ETH_LEN, .source = true };

	at.ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	if (at.ipv4 ? bpf_skb_load_bytes(skb, ETH_LEN + 12, &at.from.w[3], 4) :
		      bpf_skb_load_bytes(skb, ETH_LEN + 8, &at.from, 16))
		return -1;
	if (!at.ipv4) {
		at.checksum = p->cited - sizeof(struct icmp) + checksum_offset(PROTO_ICMPV6);
		at.flags = BPF_F_PSEUDO_HDR;
	}
	return put_address(skb, &at, (const union addr *)p->src.b);
}

/* Returns the protocol of the transport header that p has itself. */
static __always_inline __u8 outer_protocol(const struct packet *p)
{
	if (!(p->flags & PKT_RELATED))
		return p->protocol;
	return p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? PROTO_ICMP : PROTO_ICMPV6;
}

/* Writes an address and the port in how into p, but not into the packet. */
static __always_inline void note_end(struct packet *p, const union addr *to, __u32 how)
{
	if (how & OF_SOURCE) {
		p->src = *to;
		p->src_port = how;
	} else {
		p->dst = *to;
		p->dst_port = how;
	}
	if (is_icmp(p))
		p->src_port = p->dst_port = how;
	else
		p->policy_port = p->dst_port;
}

/*
 * Writes them into the packet and into p. It returns 0, or an error for packets that cannot be
 * changed: IPv6 with extension headers, and SCTP with another port. Then the packet may be changed
 * in part. Global, so verified only once.
 */
__noinline int rewrite(struct __sk_buff *skb, struct packet *p, const union addr *to, __u32 how)
{
	struct place at = { .source = how & OF_SOURCE };
	__u8 protocol;
	__u32 l4, sum;
	bool whole;

	if (!p || !to)
		return -1;
	at.ip = ip_offset(p);
	at.ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	at.from = how & OF_SOURCE ? p->src : p->dst;
	l4 = transport(skb, p, at.ip, &whole);
	if (!whole)
		return -1;
	protocol = outer_protocol(p);
	sum = l4 && checksum_offset(protocol) ? l4 + checksum_offset(protocol) : 0;
	if (protocol != PROTO_ICMP && sum) {
		at.checksum = sum;
		at.flags = BPF_F_PSEUDO_HDR | (protocol == PROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0);
	}
	if (p->flags & PKT_RELATED) {
		if (has_address(skb, &at) && put_address(skb, &at, to))
			return -1;
	} else if ((l4 && put_port(skb, l4 + port_offset(protocol, at.source),
				   at.source ? p->src_port : p->dst_port, how, sum, at.flags)) ||
		   put_address(skb, &at, to)) {
		return -1;
	}
	note_end(p, to, how);
	return 0;
}

static __always_inline int replace_end(struct __sk_buff *skb, struct packet *p,
				       const union addr *to, __u32 how)
{
	return ((p->flags & PKT_RELATED) && rewrite_cited(skb, p, to, how)) ||
	       rewrite(skb, p, to, how);
}

/* Replaces the source of p's flow. It returns 0, or 1 if rewrite() fails. */
static __always_inline int replace_src(struct __sk_buff *skb, struct packet *p,
				       const union addr *to, __be16 port)
{
	return replace_end(skb, p, to, port | OF_SOURCE);
}

/* Does the same for its destination. */
static __always_inline int replace_dst(struct __sk_buff *skb, struct packet *p,
				       const union addr *to, __be16 port)
{
	return replace_end(skb, p, to, port);
}
