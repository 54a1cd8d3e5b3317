/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Packets from other nodes' containers that do not pass the tunnel's device. They arrive at
 * the interfaces to the outside, directly or in a frame that the programs read. The source
 * MAC address shows who sent a packet. It must be that of a next hop to the node to which
 * the source address belongs: the node itself or, in another segment, a router. A hop can
 * have several: see peer/router.h.
 */
#pragma once

#include "peer/router.h"
#include "tunnel/tunnel.h"

/* Returns the address by which the host's routes reach the node of t. */
static __always_inline union addr machine_with(const struct tunnel *t)
{
	union addr machine = machine_at(t->ipv4);

	if (!t->ipv4)
		__builtin_memcpy(machine.b, t->ipv6, 16);
	return machine;
}

static __always_inline bool came_from_node(struct __sk_buff *skb, const struct tunnel *t)
{
	union addr machine = machine_with(t);

	return hop_back(skb, &machine, TRIES_MANY, true) || (t->ipv4 && from_backup(skb, t->ipv4));
}

/*
 * Reports whether the replies to p, whose flow is ct, pass the host's network stack. The stack must
 * then see p too, or it masquerades them. If it has done that to a datagram that was too late for
 * its flow, it gives p another port.
 */
static __always_inline bool replies_by_host(const struct packet *p, const struct ct_value *ct)
{
	__u32 src = ct_src_side(p);

	if (!ct->side[(src ^ 1) & 1].ifindex)
		return true;
	return p->protocol == PROTO_UDP && !(ct->flags & CT_SNAT) &&
	       !side_is_tunnelled(&ct->side[src & 1]) && !ct_expired(ct, now_seconds());
}

/*
 * Does the work of enter_natively() for a packet that is not the next one of a flow. parsed is
 * the result of the parser, and ct the entry of p, if any. Global, so verified only once.
 */
__noinline enum result enter_first(struct __sk_buff *skb, struct packet *p, enum parsed parsed,
				   struct ct_value *ct)
{
	const struct config *cfg = config_get();
	const struct endpoint_value *to;
	const struct tunnel *from, *here;
	__u32 ifindex;

	if (!p || !cfg)
		return DROP_UNREACHABLE;
	from = tunnel_find(&p->src);
	if (!from || (from->flags & TUNNEL_HERE))
		return TC_ACT_UNSPEC;
	if (from->flags & TUNNEL_NODE) {
		if (p->tcp & (CT_TCP_SYN | CT_TCP_RST)) {
			union addr machine = machine_with(from);

			learn_router(skb, p, &machine);
		}
		here = tunnel_find(&p->dst);
		if (!here || here->flags != TUNNEL_HERE)
			return TC_ACT_UNSPEC; /* a packet between the nodes themselves */
	}
	if (!came_from_node(skb, from))
		return drop_at_tunnel(skb, p, REASON_TUNNEL_SOURCE);
	ipcache_peer(&p->dst, p->ethertype, &ifindex);
	if (slaves || !ifindex || parsed == PARSED_RARE || !fits_link(skb, p, ifindex) ||
	    (ct && replies_by_host(p, ct))) {
		set_mark(skb, MARK_BY_HOST);
		return TC_ACT_UNSPEC;
	}
	to = endpoint_find(ifindex);
	return to ? send_to_container(skb, cfg, to, ifindex, MARK_STRAIGHT) :
		    drop_failed(skb, p, REASON_NO_ENDPOINT, DIR_INGRESS);
}

/*
 * Delivers a packet for a container on this node: directly into the container if it belongs
 * to a flow, or else to the hook before it. It returns TC_ACT_UNSPEC for all other packets,
 * and for those that the host's network stack must handle. It overwrites p. Global, so
 * verified only once.
 *
 * For the next packet of a flow it calls no other function of ours. On processors whose returns
 * the kernel must protect against speculation, a call costs as much as the work in it.
 */
__noinline enum result enter_natively(struct __sk_buff *skb, struct packet *p)
{
	const struct config *cfg = config_get();
	const struct overlay *o = overlay_get();
	struct ct_value *ct = 0;
	enum parsed parsed;
	__u32 src;

	if (!p || !cfg || !o || !(o->native & NATIVE_TAKES))
		return TC_ACT_UNSPEC;
	parsed = parse_plain_at(skb, p, 0);
	if (is_refused(parsed) || (p->protocol == PROTO_UDP && p->dst_port == o->port))
		return TC_ACT_UNSPEC;
	src = ct_src_side(p);
	if (parsed == PARSED_FLOW)
		ct = if_judged(ct_find(p, src));
	if (ct && !slaves) {
		union addr machine = machine_at(side_node(&ct->side[src & 1]));

		if (ct->side[(src ^ 1) & 1].ifindex && is_established(p, ct, src, &machine) &&
		    hop_back(skb, &machine, TRIES_MANY, true))
			return enter_flow(skb, p, cfg, ct, src);
	}
	return enter_first(skb, p, parsed, ct);
}

/* Reports whether f is a frame of the tunnel that can be read here. */
static __always_inline bool is_frame(const struct frame *f, __be16 port)
{
	__be32 own = framing_get().ipv4; /* a stranger could send to 0 */

	return own && f->ip.dst == own && f->eth.type == bpf_htons(ETHERTYPE_IPV4) &&
	       f->ip.version_ihl == 0x45 && f->ip.protocol == PROTO_UDP &&
	       !(f->ip.fragment & bpf_htons(0x3fff)) && f->ports.dst == port;
}

/*
 * Does the same as parse_plain() for the packet in a frame. Global, so verified only once.
 */
__noinline enum parsed parse_framed(struct __sk_buff *skb, struct packet *p)
{
	return p ? parse_plain_at(skb, p, FRAME_MORE) : refused(REASON_MALFORMED);
}

const volatile bool reads_decrypted = false; /* see LoadUplinks */

/* Reports whether the kernel has decrypted skb, which another node has encrypted. */
static __noinline bool is_decrypted(struct __sk_buff *skb, __u32 reqid)
{
	struct bpf_xfrm_state state;

	return reads_decrypted && !bpf_skb_get_xfrm_state(skb, 0, &state, sizeof(state), 0) &&
	       state.reqid == reqid;
}

/* Removes the frame around p. If it fails, skb is as it was. */
static __always_inline long unframe(struct __sk_buff *skb, const struct packet *p)
{
	bool ipv6 = p->ethertype == bpf_htons(ETHERTYPE_IPV6);
	__u64 flags = BPF_F_ADJ_ROOM_NO_CSUM_RESET | (ipv6 ? ADJ_ROOM_DECAP_L3_IPV6 : 0);

	if (skb->gso_size) {
		const struct ipv4 *ip = packet_start(skb) + sizeof(struct frame);
		__u32 length;

		if ((void *)(ip + 1) > packet_end(skb) || p->protocol != PROTO_TCP)
			return -1;
		length = ipv6 ? IPV6_LEN + bpf_ntohs(((const struct ipv6 *)ip)->length) :
				bpf_ntohs(ip->length);
		if (sizeof(struct frame) + length != skb->len)
			return -1; /* not one long packet, but several frames in a row */
		flags |= BPF_F_ADJ_ROOM_FIXED_GSO | ADJ_ROOM_DECAP_L4_UDP;
	}
	return bpf_skb_adjust_room(skb, -(__s32)FRAME_MORE, BPF_ADJ_ROOM_MAC, flags);
}

/* Reports whether a frame with VNI_DIRECT is for the backend of a record. */
static __always_inline bool names_backend(const struct frame *f, const struct ct_value *ct)
{
	struct short_addr want = shorten((const union addr *)ct->backend);
	const struct short_addr *told = (const void *)&f->inner;

	return f->vni == direct_vni(ct) && told->w[0] == want.w[0] && told->w[1] == want.w[1] &&
	       told->w[2] == want.w[2];
}

/* Reports whether p can enter the container at once, when it has got the backend of its record. */
static __noinline bool enters_backend(const struct packet *p, const struct ct_value *ct)
{
	__u32 src = nat_client(ct);
	struct packet to = *p;

	__builtin_memcpy(to.dst.b, ct->backend, 16);
	return side_is_served(&ct->side[src & 1]) && ct->side[(src ^ 1) & 1].ifindex &&
	       !follows_device(&ct->side[src & 1]) && is_live(&to, ct, src);
}

/*
 * Delivers the next packet of a connection with direct server return into its container. It returns
 * TC_ACT_UNSPEC for all other frames: the device handles them. Global, so verified only once.
 */
__noinline enum result enter_framed_direct(struct __sk_buff *skb, struct packet *p)
{
	union addr machine;
	const struct config *cfg = config_get();
	const struct frame *f;
	struct ethernet *eth;
	struct ct_value *ct;

	if (!p || !cfg || parse_framed(skb, p) != PARSED_FLOW || (p->flags & PKT_OPENS))
		return TC_ACT_UNSPEC;
	ct = nat_entering(p, NAT_IN);
	f = packet_start(skb);
	if (!ct || !(ct->flags & CT_SERVED) || !nat_set(p, ct) || (void *)(f + 1) > packet_end(skb))
		return TC_ACT_UNSPEC;
	if (p->protocol == PROTO_UDP && !names_backend(f, ct))
		return TC_ACT_UNSPEC;
	machine = machine_at(f->ip.src);
	if (!enters_backend(p, ct) || !is_direct_machine(&machine) ||
	    (!framing_get().encrypted && !hop_back(skb, &machine, TRIES_FEW, true)) ||
	    unframe(skb, p))
		return TC_ACT_UNSPEC;
	bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC);
	eth = packet_start(skb);
	if ((void *)(eth + 1) > packet_end(skb))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
	eth->type = p->ethertype;
	if (nat_rewrite(skb, p, ct, TO_BACKEND))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
	return enter_container(skb, p, cfg, ct, ct_src_side(p));
}

/*
 * Reads a frame of the tunnel, and delivers its packet into the container that has its
 * flow, or to the hook before it. It returns TC_ACT_UNSPEC for frames that the device must
 * handle, RESULT_CONTINUE if skb is no frame, and RESULT_TO_BACKEND for one of direct server
 * return. Global, so verified only once.
 */
__noinline enum result enter_framed(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	struct frame *f = header(skb, sizeof(*f));
	const struct config *cfg = config_get();
	const struct overlay *o = overlay_get();
	const struct endpoint_value *to = 0;
	struct ethernet *eth;
	union addr machine;
	struct ct_value *ct;
	__u32 src, ifindex, encrypted, mtu = 0;
	bool congested;

	if (!f || !cfg || !o || !is_frame(f, o->port))
		return RESULT_CONTINUE;
	encrypted = framing_get().encrypted;
	if (encrypted && !is_decrypted(skb, encrypted))
		return TC_ACT_UNSPEC; /* the host's network stack knows whether it had to be */
	machine = machine_at(f->ip.src);
	congested = (f->ip.tos & ECN_MASK) == ECN_CE; /* the device tells the receiver */
	if (f->checksum || f->vxlan != FRAME_VXLAN)
		return TC_ACT_UNSPEC;
	if ((bpf_ntohl(f->vni) >> 8 & VNI_KIND) == VNI_DIRECT && !congested)
		return RESULT_TO_BACKEND;
	if (f->vni || !mac_equal(f->inner.dst, OVERLAY_MAC) || tells_origin(&f->inner) ||
	    *(const __be16 *)f->inner.src == ORIGIN_POD || parse_framed(skb, &p) != PARSED_FLOW)
		return TC_ACT_UNSPEC;
	src = ct_src_side(&p);
	ct = if_judged(ct_find(&p, src));
	if (ct && congested)
		remember_device(&ct->side[src & 1]);
	if (congested || (ct && (!ct->side[(src ^ 1) & 1].ifindex || ct_answers(ct->flags, src) ||
				 follows_device(&ct->side[src & 1]))))
		return TC_ACT_UNSPEC;
	if (!ct || !is_established(&p, ct, src, &machine)) {
		/*
		 * After unframe(), Linux may still take skb for encapsulated, and refuse to change
		 * its length for an answer. The device clears that.
		 */
		if (answers_denials)
			return TC_ACT_UNSPEC;
		ipcache_peer(&p.dst, p.ethertype, &ifindex);
		to = ifindex ? endpoint_find(ifindex) : 0;
		if (!to || check_machine(&p, &machine))
			return TC_ACT_UNSPEC;
		if (bpf_check_mtu(skb, ifindex, &mtu, -(__s32)FRAME_MORE, 0))
			return TC_ACT_UNSPEC; /* too long for the container: see enter_slowly() */
	}
	if (!encrypted && !hop_back(skb, &machine, TRIES_FEW, true)) /* a key proves it, too */
		return TC_ACT_UNSPEC;
	if (unframe(skb, &p))
		return TC_ACT_UNSPEC;
	bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC);
	eth = packet_start(skb);
	if ((void *)(eth + 1) > packet_end(skb))
		return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
	eth->type = p.ethertype;
	if (!to)
		return enter_container(skb, &p, cfg, ct, src);
	return send_to_container(skb, cfg, to, ifindex, MARK_STRAIGHT);
}

/*
 * Remembers that the host's network stack has sent a packet from a container here to one on
 * another node, without the tunnel. So the replies go through the stack too.
 */
static __noinline void remember_native(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_EGRESS, .ifindex = skb->ifindex };
	const struct config *cfg = config_get();
	const struct overlay *o = overlay_get();
	const struct tunnel *t;

	if (from_host(skb) || !cfg || !o || !(o->native & NATIVE_SENDS) ||
	    parse_plain(skb, &p) != PARSED_FLOW)
		return;
	t = tunnel_find(&p.dst);
	if (t && !t->flags)
		remember_translated(&p, cfg, false);
}
