/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * This file parses a packet. The result is a flow, or the reason to drop the packet. Plain
 * TCP and UDP are read directly. Everything else is rare, and uses functions that can read
 * at any offset.
 */
#pragma once

#include "maps/abi_l2.h"
#include "parse/extension.h"
#include "parse/fragment.h"
#include "parse/icmp.h"
#include "packet/packet.h"
#include "peer/sender.h"

static __noinline enum reason parse_sctp(struct __sk_buff *skb, struct packet *p, __u32 at)
{
	struct sctp h;

	if (bpf_skb_load_bytes(skb, at, &h, sizeof(h)))
		return REASON_MALFORMED;
	p->src_port = h.ports.src;
	p->dst_port = h.ports.dst;
	p->policy_port = h.ports.dst;
	switch (h.chunk) {
	case SCTP_INIT: /* must be the only chunk in its packet */
		p->tcp = CT_TCP_SYN;
		p->flags = PKT_OPENS;
		break;
	case SCTP_SHUTDOWN:
	case SCTP_SHUTDOWN_ACK:
		p->tcp = CT_TCP_FIN;
		break;
	case SCTP_ABORT:
	case SCTP_SHUTDOWN_COMPLETE:
		p->tcp = CT_TCP_RST;
		break;
	default:
		p->tcp = CT_TCP_DATA;
	}
	return 0;
}

/*
 * Parses a transport header at any offset. Addresses, protocol and direction of p must be
 * set. This is a global function, so that it is verified only once.
 */
__noinline enum reason parse_l4(struct __sk_buff *skb, struct packet *p, __u32 at)
{
	__u8 h[TCP_LEN];
	const struct ports *ports = (void *)h;

	if (!p)
		return REASON_MALFORMED;
	switch (p->protocol) {
	case PROTO_TCP:
		if (bpf_skb_load_bytes(skb, at, h, TCP_LEN))
			return REASON_MALFORMED;
		p->tcp = tcp_state(h[13]);
		if (tcp_opens(h[13]))
			p->flags = PKT_OPENS;
		break;
	case PROTO_UDP:
		if (bpf_skb_load_bytes(skb, at, h, L4_MIN))
			return REASON_MALFORMED;
		break;
	case PROTO_SCTP:
		return parse_sctp(skb, p, at);
	case PROTO_ICMP:
	case PROTO_ICMPV6:
		if ((p->protocol == PROTO_ICMP) != (p->ethertype == bpf_htons(ETHERTYPE_IPV4)))
			return REASON_UNKNOWN_PROTOCOL;
		return parse_icmp(skb, p, at);
	default:
		return is_portless(p->protocol) ? 0 : REASON_UNKNOWN_PROTOCOL;
	}
	p->src_port = ports->src;
	p->dst_port = ports->dst;
	p->policy_port = ports->dst;
	return 0;
}

/*
 * Returns the length of a packet from offset at on. The IP header says that there are length bytes
 * after offset from; a frame can be longer. With BIG TCP, it says 0.
 */
static __always_inline __u32 length_from(const struct __sk_buff *skb, __u32 at, __u32 from,
					 __be16 length)
{
	return (length ? from + bpf_ntohs(length) : skb->len) - at;
}

/* Sets the numbers of TCP whose header is at any offset. */
static __noinline enum reason parse_numbers(struct __sk_buff *skb, struct packet *p, __u32 at,
					    __u32 length)
{
	struct tcp h;

	if (bpf_skb_load_bytes(skb, at, &h, sizeof(h)))
		return REASON_MALFORMED;
	tcp_number(p, &h, length);
	return 0;
}

/* Parses the length bytes at offset at of a packet that is no fragment. */
static __always_inline enum parsed parse_whole(struct __sk_buff *skb, struct packet *p, __u32 at,
					       __u32 length)
{
	enum reason reason = parse_l4(skb, p, at);

	if (!reason && p->protocol == PROTO_TCP)
		reason = parse_numbers(skb, p, at, length);
	return flow_unless(reason);
}

/* Parses a fragment with offset 0. Its transport header, at offset at, must be complete. */
static __noinline enum parsed parse_first(struct __sk_buff *skb, struct packet *p,
					  const struct fragment *f, __u32 at)
{
	enum reason reason;

	if (fragment_malformed(f))
		return refused(REASON_MALFORMED);
	if (at + l4_header(p->protocol) > f->at + f->length)
		return refused(REASON_FRAGMENT_TINY);
	p->fragment_id = f->id;
	reason = parse_l4(skb, p, at);
	return reason ? refused(reason) : fragment_first(p, f);
}

/* Parses IPv4 packets that are not plain TCP or UDP. Global, so verified only once. */
__noinline enum parsed parse_rare4(struct __sk_buff *skb, struct packet *p)
{
	struct fragment f = {};
	struct ipv4 ip;
	__u32 length, end;
	enum reason reason;

	if (!p || bpf_skb_load_bytes(skb, ip_offset(p), &ip, sizeof(ip)))
		return refused(REASON_MALFORMED);
	if (ip.version_ihl < 0x45 || ip.version_ihl > 0x4f)
		return refused(REASON_MALFORMED);
	length = (ip.version_ihl & 15) * 4;
	if (length > IPV4_LEN) {
		reason = check_options(skb, ip_offset(p) + IPV4_LEN, length - IPV4_LEN);
		if (reason)
			return refused(reason);
	}
	p->protocol = ip.protocol;
	f.at = ip_offset(p) + length;
	if (!(ip.fragment & bpf_htons(0x3fff)))
		return parse_whole(skb, p, f.at, length_from(skb, f.at, ip_offset(p), ip.length));
	/* A frame can be longer than its packet. */
	end = ip_offset(p) + bpf_ntohs(ip.length);
	if (end < f.at || end > skb->len)
		return refused(REASON_MALFORMED);
	f.length = end - f.at;
	f.id = ip.id;
	f.offset = (bpf_ntohs(ip.fragment) & 0x1fff) * 8;
	f.more = ip.fragment & bpf_htons(0x2000);
	f.protocol = ip.protocol;
	p->outside = from_outside(skb);
	return f.offset ? fragment_later(p, &f) : parse_first(skb, p, &f, f.at);
}

/* Parses IPv6 packets that are not plain TCP or UDP. Global, so verified only once. */
__noinline enum parsed parse_rare6(struct __sk_buff *skb, struct packet *p)
{
	struct chain c = {};
	__be16 payload;
	__u32 end;
	enum reason reason;

	if (!p || bpf_skb_load_bytes(skb, ip_offset(p) + 4, &payload, sizeof(payload)))
		return refused(REASON_MALFORMED);
	c.at = ip_offset(p) + IPV6_LEN;
	c.next = p->protocol;
	reason = walk(skb, &c);
	p->protocol = c.next;
	if (reason)
		return refused(reason);
	if (c.fragmented && skb->ingress_ifindex == skb->ifindex)
		keep_arrival(skb);
	if (!c.fragmented || (!c.fragment.offset && !c.fragment.more))
		return parse_whole(skb, p, c.at,
				   length_from(skb, c.at, ip_offset(p) + IPV6_LEN, payload));
	end = ip_offset(p) + IPV6_LEN + bpf_ntohs(payload);
	if (end < c.fragment.at || end > skb->len)
		return refused(REASON_MALFORMED);
	c.fragment.length = end - c.fragment.at;
	p->outside = from_outside(skb);
	return c.fragment.offset ? fragment_later(p, &c.fragment) :
				   parse_first(skb, p, &c.fragment, c.at);
}

static __always_inline enum parsed parse_rare(struct __sk_buff *skb, struct packet *p)
{
	enum parsed parsed = p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? parse_rare4(skb, p) :
									 parse_rare6(skb, p);

	if (parsed == PARSED_FLOW && (p->flags & PKT_RELATED))
		return flow_unless(parse_cited(skb, p));
	return parsed;
}

/* Reads the ports of plain TCP or UDP. Its header is at offset l4. */
static __always_inline enum reason parse_ports(struct __sk_buff *skb, struct packet *p,
					       const __u32 l4)
{
	struct ports *ports;
	void *data;

	if (p->protocol == PROTO_TCP) {
		__u32 length;
		__u8 f;

		data = header(skb, l4 + TCP_LEN);
		if (!data)
			return REASON_MALFORMED;
		f = *(__u8 *)(data + l4 + 13);
		p->tcp = tcp_state(f);
		if (tcp_opens(f))
			p->flags = PKT_OPENS;
		if (l4 < ETH_LEN + IPV6_LEN || p->ethertype == bpf_htons(ETHERTYPE_IPV4))
			length = length_from(skb, l4, l4 - IPV4_LEN,
					     ((struct ipv4 *)(data + l4 - IPV4_LEN))->length);
		else
			length = length_from(skb, l4, l4,
					     ((struct ipv6 *)(data + l4 - IPV6_LEN))->length);
		tcp_number(p, data + l4, length);
	} else {
		data = header(skb, l4 + L4_MIN);
		if (!data)
			return REASON_MALFORMED;
	}
	ports = data + l4;
	p->src_port = ports->src;
	p->dst_port = ports->dst;
	p->policy_port = ports->dst;
	return 0;
}

static __always_inline enum parsed parse_ipv4(struct __sk_buff *skb, struct packet *p)
{
	void *data = header(skb, ETH_LEN + IPV4_LEN);
	struct ethernet *eth = data;
	struct ipv4 *ip;

	if (!data)
		return refused(REASON_MALFORMED);
	ip = data + ETH_LEN;
	p->protocol = ip->protocol;
	p->src.w[2] = p->dst.w[2] = V4_MAPPED;
	p->src.w[3] = ip->src;
	p->dst.w[3] = ip->dst;
	/* 224.0.0.0/4, 255.255.255.255, or sent to everyone on the link */
	if ((ip->dst & bpf_htonl(0xf0000000)) == bpf_htonl(0xe0000000) || ip->dst == 0xffffffff ||
	    (eth->dst[0] & 1))
		return refused(REASON_MULTICAST);
	if (ip->version_ihl != 0x45 || (ip->fragment & bpf_htons(0x3fff)) ||
	    (ip->protocol != PROTO_TCP && ip->protocol != PROTO_UDP))
		return parse_rare(skb, p);
	return flow_unless(parse_ports(skb, p, ETH_LEN + IPV4_LEN));
}

static __always_inline enum parsed parse_ipv6(struct __sk_buff *skb, struct packet *p)
{
	void *data = header(skb, ETH_LEN + IPV6_LEN);
	struct ethernet *eth = data;
	struct ipv6 *ip;
	union addr *a;
	bool multicast;
	__u8 next;

	if (!data)
		return refused(REASON_MALFORMED);
	ip = data + ETH_LEN;
	if ((ip->version_class_flow & bpf_htonl(0xf0000000)) != bpf_htonl(0x60000000))
		return refused(REASON_MALFORMED);
	p->protocol = next = ip->next;
	a = (union addr *)ip->src;
	p->src.d[0] = a->d[0];
	p->src.d[1] = a->d[1];
	a = (union addr *)ip->dst;
	p->dst.d[0] = a->d[0];
	p->dst.d[1] = a->d[1];
	/*
	 * This address is never valid in a packet (RFC 4291). Here it would be the key of an
	 * IPv4 address.
	 */
	if (is_mapped(&p->src) || is_mapped(&p->dst))
		return refused(REASON_MALFORMED);
	multicast = p->dst.b[0] == 0xff || (eth->dst[0] & 1);
	if (next == PROTO_ICMPV6) {
		data = header(skb, ETH_LEN + IPV6_LEN + 1);
		if (!data)
			return refused(REASON_MALFORMED);
		__u8 type = *(__u8 *)(data + ETH_LEN + IPV6_LEN);

		if (type >= ICMPV6_ROUTER_SOLICIT && type <= ICMPV6_REDIRECT) {
			p->icmp_type = type;
			return PARSED_ND;
		}
	}
	if (multicast)
		return refused(REASON_MULTICAST);
	if (next != PROTO_TCP && next != PROTO_UDP)
		return parse_rare(skb, p);
	return flow_unless(parse_ports(skb, p, ETH_LEN + IPV6_LEN));
}

/* Fills p. Its ifindex and direction must be set, and all other fields zero. */
static __always_inline enum parsed parse(struct __sk_buff *skb, struct packet *p,
					 const struct config *cfg)
{
	struct ethernet *eth = header(skb, ETH_LEN);

	if (!eth)
		return refused(REASON_MALFORMED);
	p->ethertype = eth->type;
	/* The kernel removes a VLAN tag from the packet before any hook sees it. */
	if (skb->vlan_present)
		return refused(REASON_UNKNOWN_ETHERTYPE);
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4))
		return cfg->enable_ipv4 ? parse_ipv4(skb, p) : refused(REASON_DISABLED_FAMILY);
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV6))
		return cfg->enable_ipv6 ? parse_ipv6(skb, p) : refused(REASON_DISABLED_FAMILY);
	if (p->ethertype == bpf_htons(ETHERTYPE_ARP))
		return cfg->enable_ipv4 ? PARSED_ARP : refused(REASON_DISABLED_FAMILY);
	if (p->ethertype == bpf_htons(ETHERTYPE_L2)) /* a bridge floods these to its containers */
		return refused(REASON_NEIGHBOUR);
	return refused(REASON_UNKNOWN_ETHERTYPE);
}
