/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Frames of the tunnel (VXLAN over IPv4) that the programs write and read themselves. So
 * the packets of a flow need not pass through the VXLAN device and the host's network
 * stack, twice on each node. The frames are the same as those of the device, so each end
 * can use any of the two ways. The device still handles
 *
 *  - received packets that are longer than a frame (GSO), unless they are TCP and the kernel
 *    lets programs say that the tunnel ends there,
 *  - received packets that are not plain TCP or UDP, or that are translated here,
 *  - all sent packets if nodes encrypt, because the host's network stack does that. What
 *    the stack has decrypted comes back to the interface, where the programs read it.
 */
#pragma once

#include "tunnel/direct.h"
#include "tunnel/mss.h"
#include "peer/hop.h"
#include "peer/overlay.h"
#include "nat/reply_way.h"
#include "nat/too_long.h"

#define FRAME_VXLAN bpf_htonl(0x08000000) /* the header contains a VNI */
#define FRAME_PORT_MIN 49152		  /* RFC 7348, section 5 */
#define ECN_MASK 3
#define ECN_ECT0 2
#define ECN_CE 3

struct frame {
	struct ethernet eth;
	struct ipv4 ip;
	struct ports ports;
	__be16 length;
	__sum16 checksum;
	__be32 vxlan;
	__be32 vni;
	struct ethernet inner;
} __attribute__((packed, aligned(2))); /* without an alignment, clang accesses each byte singly */

#define FRAME_MORE (sizeof(struct frame) - ETH_LEN) /* bytes that are added to a packet */

static __always_inline union addr machine_at(__be32 ipv4)
{
	union addr a = {};

	a.w[2] = V4_MAPPED;
	a.w[3] = ipv4;
	return a;
}

/* Returns the field vni of a frame for the backend in a record. */
static __always_inline __be32 direct_vni(const struct ct_value *ct)
{
	return bpf_htonl((VNI_DIRECT | bpf_ntohs(ct->backend_port)) << 8);
}

/* Returns the ECN bits for the outer header of a packet: RFC 6040. */
static __always_inline __u8 outer_ecn(const void *ip, __be16 ethertype)
{
	const __u8 *b = ip;
	__u8 ecn = (ethertype == bpf_htons(ETHERTYPE_IPV4) ? b[1] : b[1] >> 4) & ECN_MASK;

	return ecn == ECN_CE ? ECN_ECT0 : ecn;
}

/* Returns the last bits of the current second, but never 0. */
static __always_inline __u8 this_second(void)
{
	return now_seconds() << 1 | 1;
}

/*
 * The device delivers its packets later. So after a packet from the device, the following
 * ones take the same way for at least a second, to keep their order. far is the sender's
 * side of the flow.
 */
static __always_inline void remember_device(struct ct_side *far)
{
	__u8 now = this_second();

	if (far->mac[5] != now)
		far->mac[5] = now;
}

static __always_inline bool follows_device(const struct ct_side *far)
{
	return far->mac[5] && (__u8)(this_second() - far->mac[5]) < 4; /* up to two seconds */
}

/*
 * Reports whether p can be sent to a hop without the host's network stack, if it or each of its
 * segments gets more bytes.
 */
static __always_inline bool hop_fits(const struct hop *hop, struct __sk_buff *skb,
				     const struct packet *p, __u32 more)
{
	return has_route(hop->err) &&
	       (skb->gso_size ? wire_length(skb, p) : skb->len - ETH_LEN) + more <= hop->mtu;
}

/*
 * Returns the ports of p's frame. The source port depends on the flow, so that hosts and routers
 * can distribute flows over several paths.
 */
static __always_inline struct ports frame_ports(const struct packet *p, __be16 port)
{
	__u32 hash = (p->src.w[3] ^ p->dst.w[3] ^ p->src_port ^ (__u32)p->dst_port << 16) * GOLDEN;
	const __u32 ports = PORT_OF_AZURE - FRAME_PORT_MIN;

	return (struct ports){ bpf_htons(FRAME_PORT_MIN + ((hash >> 16) * ports >> 16)), port };
}

/*
 * Sends an allowed packet to a node in a frame. It returns RESULT_CONTINUE if the device must.
 * direct is the record of a flow with direct server return, or NULL.
 */
static __noinline enum result frame_send(struct __sk_buff *skb, const struct packet *p, __be16 port,
					 __be32 node, const struct ct_value *direct)
{
	const __u64 room = BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
			   BPF_F_ADJ_ROOM_ENCAP_L2_ETH | ADJ_ROOM_ENCAP_L2(ETH_LEN) |
			   BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET;
	__u32 length = skb->len - ETH_LEN + FRAME_MORE;
	struct framing framing = framing_get();
	union addr own = machine_at(framing.ipv4), machine = machine_at(node);
	struct ports ports = frame_ports(p, port);
	struct frame *f;
	struct hop *hop;

	if (!framing.ipv4 || framing.encrypted || !node || length > 0xffff)
		return RESULT_CONTINUE;
	hop = hop_for(skb, &own, &machine, PROTO_UDP, ports);
	if (!hop || !hop_fits(hop, skb, p, FRAME_MORE))
		return RESULT_CONTINUE;
	if (bpf_skb_adjust_room(skb, FRAME_MORE, BPF_ADJ_ROOM_MAC, room))
		return RESULT_CONTINUE;
	f = packet_start(skb);
	if ((void *)(f + 1) + 2 > packet_end(skb))
		return DROP_UNREACHABLE;
	f->eth.type = bpf_htons(ETHERTYPE_IPV4);
	f->ip.version_ihl = 0x45;
	f->ip.tos = outer_ecn(f + 1, p->ethertype);
	f->ip.length = bpf_htons(length);
	f->ip.id = bpf_get_prandom_u32();
	f->ip.fragment = 0;
	f->ip.ttl = 64;
	f->ip.protocol = PROTO_UDP;
	f->ip.src = framing.ipv4;
	f->ip.dst = node;
	f->ip.checksum =
		fold((__u64)framing.ipv4 + node + f->ip.length + f->ip.id +
		     (f->ip.version_ihl | f->ip.tos << 8) + (f->ip.ttl | f->ip.protocol << 8));
	f->ports = ports;
	f->length = bpf_htons(length - IPV4_LEN);
	f->checksum = 0;
	f->vxlan = FRAME_VXLAN;
	f->vni = 0;
	__builtin_memcpy(f->inner.dst, OVERLAY_MAC, 6);
	__builtin_memcpy(f->inner.src, OVERLAY_SENDER, 6);
	f->inner.type = p->ethertype;
	if (direct) {
		f->vni = direct_vni(direct);
		*(struct short_addr *)&f->inner = shorten((const union addr *)direct->backend);
	}
	set_mark(skb, MARK_STRAIGHT);
	return send_to_hop(skb, hop);
}

/* Reports whether a packet from a container is a fragment. parse() has read its IP header. */
static __always_inline bool is_fragment(const struct __sk_buff *skb, const struct packet *p)
{
	const struct ipv4 *ip = packet_start(skb) + ETH_LEN;

	if ((p->flags & PKT_NUMBERED) || (void *)(ip + 1) > packet_end(skb))
		return false;
	return is_mapped(&p->dst) ? ip->fragment & bpf_htons(0x3fff) :
				    ((const struct ipv6 *)ip)->next == PROTO_FRAGMENT;
}

/*
 * Lets the host's network stack send p, a packet of another network's container (crossing.h). That
 * may have a larger MTU than the tunnel. The stack makes fragments or tells the sender, and does
 * not track packets with this mark.
 */
static __always_inline enum result send_untracked(struct __sk_buff *skb)
{
	set_mark(skb, MARK_SERVED);
	return TC_ACT_OK;
}

/* Sends an allowed packet through the tunnel: in a frame, or else through the device. */
static __noinline enum result send_by_tunnel(struct __sk_buff *skb, const struct packet *p,
					     const struct overlay *o, __be32 node)
{
	const union addr *to = node ? &p->dst : place_of(&p->dst);
	enum result sent;

	if (!node && o->enable_ipv4) {
		const struct tunnel *t = tunnel_find(to);

		node = t ? t->ipv4 : 0;
	}
	if (is_fragment(skb, p) && routed_node(&p->src))
		return send_untracked(skb); /* if one is too long, netfilter waits for the others */
	clamp_mss(skb, p);
	sent = frame_send(skb, p, o->port, node, 0);
	if (sent != RESULT_CONTINUE)
		return sent;
	if (routed_node(&p->src) && !fits_link(skb, p, o->ifindex))
		return send_untracked(skb);
	if (address_tunnel(skb, node, to, 0))
		return TC_ACT_OK;
	if (framing_get().encrypted)
		set_mark(skb, MARK_STRAIGHT); /* so that nftables recognizes the frame at once */
	return bpf_redirect(o->ifindex, 0);
}

/*
 * Sends an allowed packet to the node of its other side. node is its IPv4 address, if the
 * caller knows it. If the host has such a route, the packet is sent without the tunnel.
 */
static __always_inline enum result send_to_node(struct __sk_buff *skb, const struct packet *p,
						__be32 node)
{
	const struct overlay *o = overlay_get();
	struct hop *hop;

	if (!o)
		return TC_ACT_OK; /* the host's network stack may have a route */
	hop = o->native & NATIVE_SENDS ? hop_for(skb, &p->src, &p->dst, p->protocol, ports_of(p)) :
					 0;
	if (!hop || hop->ifindex == o->ifindex)
		return send_by_tunnel(skb, p, o, node);
	if (!hop_fits(hop, skb, p, 0))
		return TC_ACT_OK; /* the host's network stack sends it */
	set_mark(skb, MARK_STRAIGHT);
	return send_to_hop(skb, hop);
}

/*
 * Sends a reply of a service to a client outside whose request did not pass the host's
 * network stack. The program at the interface to the outside replaces its source with the
 * service. The kernel does not track packets with this mark.
 */
static __noinline enum result send_to_client(struct __sk_buff *skb, const struct packet *p)
{
	const union addr any = {}; /* route_reply() asks again with the service's address */
	struct hop *hop = hop_for(skb, &any, &p->dst, p->protocol, ports_of(p));

	set_mark(skb, MARK_SERVED);
	if (hop && !has_route(hop->err))
		return send_unrouted(skb, p);
	if (is_fragment(skb, p)) /* if one is too long, netfilter waits for the others too */
		return TC_ACT_OK;
	return hop && !framing_get().encrypted && hop_fits(hop, skb, p, 0) ? send_to_hop(skb, hop) :
									     TC_ACT_OK;
}
