/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Encryption of the nodes' own packets (ADR 116). A packet for another node takes the tunnel
 * after policy and translation are done with it, and IPsec encrypts the tunnel. On the other
 * node it arrives at the interface where it would have come without: see enter_sealed().
 */
#pragma once

#include "nat/reply_way.h"
#include "peer/seals.h"
#include "tunnel/mss.h"
#include "tunnel/split.h"
#include "nat/too_long.h"
#include "tunnel/tunnel.h"

const volatile bool encrypts = false;	 /* the node has IPsec */
const volatile bool knows_ipsec = false; /* the kernel has bpf_skb_get_xfrm_state */

#define TCP_SYN_ACK 0x12
#define TCP_SYN_ALONE 0x02

/*
 * Without --encrypt-node, the host answers through the tunnel what has come through it. The key is
 * the request. An idle connection may lose its row, so its socket remembers that too.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1); /* see LoadUplinks */
	__type(key, struct origin_key);
	__type(value, __u8);
} sealed_flows SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __s32);
	__type(value, __u32);
} sealed_sockets SEC(".maps");

enum exemption {
	NOT_EXEMPT,
	EXEMPT,
	FRAME,		  /* of the tunnel */
	WITHOUT_FLOW,	  /* not exempt, and it may be anybody's: a fragment, or an ICMP error */
	FROM_EXEMPT_PORT, /* it opens a connection whose other packets would all be exempt */
};

static __noinline bool is_exempt_port(const struct seal *s, __u8 protocol, __be16 port)
{
	for (int i = 0; i < SEAL_PORTS && s->exempt[i].port; i++)
		if (s->exempt[i].port == port && s->exempt[i].protocol == protocol)
			return true;
	return false;
}

static __always_inline bool is_dhcp(__be16 port)
{
	return port == bpf_htons(DHCP_SERVER) || port == bpf_htons(DHCP_CLIENT) ||
	       port == bpf_htons(DHCPV6_SERVER) || port == bpf_htons(DHCPV6_CLIENT);
}

static __always_inline bool is_echo(const struct packet *p, __u8 type)
{
	return p->protocol == PROTO_ICMP ? type == ICMP_ECHO_REQUEST || type == ICMP_ECHO_REPLY :
					   type == ICMPV6_ECHO_REQUEST || type == ICMPV6_ECHO_REPLY;
}

/*
 * Decides whether p, from parse_addresses(), stays in clear text. It sets the protocol and ports
 * of p. from may be NULL. Global, so verified only once.
 */
__noinline enum exemption exemption_of(struct __sk_buff *skb, struct packet *p,
				       const struct seal *from, const struct seal *to)
{
	const struct overlay *o = overlay_get();
	struct ports ports;
	bool whole = true;
	__u8 h[10];
	__u32 at;

	if (!p || !to)
		return NOT_EXEMPT;
	at = ip_offset(p);
	if (bpf_skb_load_bytes(skb, at, h, sizeof(h)))
		return NOT_EXEMPT;
	if (is_mapped(&p->dst)) {
		p->protocol = h[9];
		whole = !((h[6] & 0x3f) | h[7]);
		at += (h[0] & 15) * 4;
	} else {
		at += IPV6_LEN;
		whole = p->protocol != PROTO_FRAGMENT;
		if (!whole && !bpf_skb_load_bytes(skb, at, h, 1))
			p->protocol = h[0];
	}
	if (p->protocol == PROTO_ESP)
		return EXEMPT;
	if (!whole) { /* the first one has the ports, for remember_sealed() */
		at = transport(skb, p, ip_offset(p), &whole);
		if (at &&
		    !bpf_skb_load_bytes(skb, at + (is_icmp(p) ? 4 : 0), &ports, sizeof(ports))) {
			p->src_port = ports.src;
			p->dst_port = is_icmp(p) ? ports.src : ports.dst;
		}
		return WITHOUT_FLOW;
	}
	if (is_icmp(p)) {
		if (bpf_skb_load_bytes(skb, at, h, 6) || !is_echo(p, h[0]))
			return WITHOUT_FLOW;
		p->src_port = p->dst_port = bpf_htons(h[4] << 8 | h[5]);
		return NOT_EXEMPT;
	}
	if ((p->protocol != PROTO_TCP && p->protocol != PROTO_UDP && p->protocol != PROTO_SCTP) ||
	    bpf_skb_load_bytes(skb, at, &ports, sizeof(ports)))
		return NOT_EXEMPT;
	p->src_port = ports.src;
	p->dst_port = ports.dst;
	if (p->protocol == PROTO_UDP && o && ports.dst == o->port)
		return FRAME;
	if (p->protocol == PROTO_UDP && is_dhcp(ports.src) && is_dhcp(ports.dst))
		return EXEMPT;
	if (is_exempt_port(to, p->protocol, ports.dst))
		return EXEMPT;
	if (!from || !is_exempt_port(from, p->protocol, ports.src))
		return NOT_EXEMPT;
	if (p->protocol == PROTO_TCP &&
	    (bpf_skb_load_bytes(skb, at + 13, h, 1) || (h[0] & TCP_SYN_ACK) == TCP_SYN_ALONE))
		return FROM_EXEMPT_PORT;
	return EXEMPT;
}

/*
 * Sends p, from exemption_of(), to the node to. The kernel sends a long frame in fragments only
 * over IPv4, and the other node can split only IPv4 for a container. So a long IPv6 packet is split
 * here. Global, so verified only once.
 */
__noinline enum result send_sealed(struct __sk_buff *skb, const struct packet *p,
				   const struct seal *to, __u32 device)
{
	__u32 mtu = 0, length, l4;
	bool whole, split;

	if (!p || !to)
		return DROP_UNREACHABLE;
	bpf_check_mtu(skb, device, &mtu, 0, 0);
	length = wire_length(skb, p);
	split = length > mtu && (!is_mapped(&to->end) || (!is_mapped(&p->dst) && !skb->gso_size));
	if (split && is_mapped(&p->dst)) /* no frame takes that route */
		return tell_too_long(skb, p, mtu);
	if (length > mtu && is_mapped(&p->dst) && !skb->gso_size)
		allow_fragments(skb, ip_offset(p));
	l4 = p->protocol == PROTO_TCP ? transport(skb, p, ip_offset(p), &whole) : 0;
	clamp_mss(skb, p);
	if ((ip_offset(p) && ip_offset(p) != ETH_LEN) ||
	    (length > mtu && l4 && skb->gso_size && shorten_segments(skb, length - mtu)) ||
	    !with_ethernet(skb, p) ||
	    address_tunnel(skb, is_mapped(&to->end) ? to->end.w[3] : 0, &to->end, VNI_SEALED) ||
	    (split && !(l4 && skb->gso_size) && (skb->gso_size || split_packet(skb, device, mtu))))
		return drop_at_tunnel(skb, p, REASON_NOT_ENCRYPTED);
	skb->mark = MARK_STRAIGHT; /* no routing rule for the packet may catch its frame */
	return bpf_redirect(device, 0);
}

/*
 * Reports whether p, which leaves with an address of this node, belongs to a container here or
 * answers one of another node. What the host forwards for others outside counts too.
 */
static __noinline bool is_of_container(struct __sk_buff *skb, const struct packet *p)
{
	struct origin_key key __attribute__((aligned(8))) = origin_key_of(p, true);
	struct bpf_sock *sk = skb->sk;
	bool answers;

	if (!from_host(skb) || from_proxy(skb))
		return true;
	answers = bpf_map_lookup_elem(&sealed_flows, &key);
	sk = sk && p->protocol != PROTO_UDP && !is_icmp(p) ? bpf_sk_fullsock(sk) : 0;
	if (sk &&
	    bpf_sk_storage_get(&sealed_sockets, sk, 0, answers ? BPF_SK_STORAGE_GET_F_CREATE : 0))
		return true;
	return answers;
}

/*
 * Sends a packet that is about to leave the node through the tunnel, or drops it. It returns
 * TC_ACT_UNSPEC if the packet may leave as it is. It overwrites p. Global, so verified only once.
 */
__noinline enum result seal(struct __sk_buff *skb, struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct seal *from, *to;
	enum exemption exemption;

	if (!p || skb->vlan_present || parse_addresses(skb, p) != PARSED_FLOW)
		return TC_ACT_UNSPEC;
	to = seal_find(&p->dst);
	if (!to || !(to->flags & (SEAL_SEND | SEAL_DROP | SEAL_FRAMES_OUT)))
		return TC_ACT_UNSPEC;
	p->direction = DIR_EGRESS;
	from = seal_find(&p->src);
	exemption = exemption_of(skb, p, from, to);
	if (exemption == FRAME && (to->flags & (SEAL_DROP | SEAL_FRAMES_OUT)))
		return drop_at_tunnel(skb, p, REASON_NOT_ENCRYPTED);
	if (exemption == EXEMPT || exemption == FRAME || !(to->flags & (SEAL_SEND | SEAL_DROP)))
		return TC_ACT_UNSPEC;
	if ((to->flags & SEAL_CONTAINERS) &&
	    (!from || !(from->flags & SEAL_HERE) ||
	     (exemption != WITHOUT_FLOW && !is_of_container(skb, p))))
		return TC_ACT_UNSPEC;
	if (exemption == FROM_EXEMPT_PORT || !o || (to->flags & SEAL_DROP))
		return drop_at_tunnel(skb, p, REASON_NOT_ENCRYPTED);
	return send_sealed(skb, p, to, o->ifindex);
}

/* Does that after the other work of a program, whose result this is. */
static __always_inline enum result then_seal(struct __sk_buff *skb, struct packet *p,
					     enum result result)
{
	return encrypts && result == TC_ACT_UNSPEC ? seal(skb, p) : result;
}

/* Does it for a frame of the tunnel, which IPsec should have encrypted. */
static __always_inline enum result check_frame(struct __sk_buff *skb, struct packet *p)
{
	__u32 at = skb->protocol == bpf_htons(ETHERTYPE_IPV4) ? 9 : 6;
	__u8 protocol = 0;

	if (!encrypts)
		return TC_ACT_UNSPEC;
	bpf_skb_load_bytes_relative(skb, at, &protocol, 1, BPF_HDR_START_NET);
	return protocol == PROTO_ESP ? TC_ACT_UNSPEC : seal(skb, p);
}

/* Reports whether packets from an address must come through the tunnel. */
static __always_inline bool must_be_sealed(const union addr *a)
{
	const struct seal *from = encrypts ? seal_find(a) : 0;

	return from && (from->flags & SEAL_REQUIRE);
}

/* Remembers that p, from parse_addresses(), has come through the tunnel. */
static __noinline void remember_sealed(struct __sk_buff *skb, struct packet *p,
				       const struct seal *from)
{
	struct origin_key key __attribute__((aligned(8)));
	__u8 one = 1;

	exemption_of(skb, p, 0, from);
	key = origin_key_of(p, false);
	if (!bpf_map_lookup_elem(&sealed_flows, &key))
		bpf_map_update_elem(&sealed_flows, &key, &one, BPF_ANY);
}

/*
 * Drops a packet from another node that had to come through the tunnel. It returns RESULT_CONTINUE
 * for all others. It overwrites p. Global, so verified only once.
 */
__noinline enum result admit_sealed(struct __sk_buff *skb, struct packet *p)
{
	__u32 mark = skb->mark & MARK_MASK;
	const struct seal *from, *to;
	struct bpf_xfrm_state state;
	enum exemption exemption;

	if (mark == MARK_SEALED)
		set_mark(skb, 0);
	if (!p || parse_addresses(skb, p) != PARSED_FLOW)
		return RESULT_CONTINUE;
	from = seal_find(&p->src);
	if (from && (from->flags & SEAL_CONTAINERS) && (mark == MARK_SEALED || mark == MARK_NAMED))
		remember_sealed(skb, p, from);
	if (mark || !from ||
	    !(from->flags & (SEAL_REQUIRE | SEAL_FRAMES_IN))) /* the network sets no marks */
		return RESULT_CONTINUE;
	to = seal_find(&p->dst);
	if (!to || !(to->flags & SEAL_HERE))
		return RESULT_CONTINUE;
	exemption = exemption_of(skb, p, from, to);
	if (exemption == FRAME ? !knows_ipsec :
				 exemption == EXEMPT || !(from->flags & SEAL_REQUIRE))
		return RESULT_CONTINUE;
	/* Besides frames, that is what older nodes send of their own packets. */
	if (knows_ipsec && !bpf_skb_get_xfrm_state(skb, 0, &state, sizeof(state), 0) &&
	    state.reqid == framing_get().encrypted)
		return RESULT_CONTINUE;
	return drop_at_tunnel(skb, p, REASON_NOT_ENCRYPTED);
}
