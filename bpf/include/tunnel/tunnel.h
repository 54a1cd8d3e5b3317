/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The steps for packets from other nodes. tunnel_in.h, native.h and direct_device.h take them. */
#pragma once

#include "packet/again.h"
#include "nat/client.h"
#include "parse/early.h"
#include "tunnel/frame.h"
#include "policy/host.h"
#include "report/meter.h"
#include "tunnel/named.h"
#include "nat/nat_ports.h"
#include "peer/overlay.h"
#include "parse/parse.h"
#include "policy/policy.h"
#include "policy/proxy.h"
#include "peer/seals.h"
#include "nat/too_long.h"

/*
 * Recognizes pings, which need not pass the host's network stack. The stack has not seen
 * the request for a reply, and firewalls drop a reply without a request.
 */
static __noinline enum parsed parse_ping(struct __sk_buff *skb, const struct packet *p, __u32 at)
{
	__u8 type;

	if (!is_icmp(p) || bpf_skb_load_bytes(skb, at, &type, sizeof(type)))
		return PARSED_RARE;
	if (p->protocol == PROTO_ICMP)
		return type == ICMP_ECHO_REQUEST || type == ICMP_ECHO_REPLY ? PARSED_PING :
									      PARSED_RARE;
	return type == ICMPV6_ECHO_REQUEST || type == ICMPV6_ECHO_REPLY ? PARSED_PING : PARSED_RARE;
}

/*
 * Reads the addresses of a packet and, for plain TCP and UDP, the ports. It remembers
 * nothing about fragments. at is the offset of the Ethernet header.
 */
static __always_inline enum parsed parse_plain_at(struct __sk_buff *skb, struct packet *p,
						  const __u32 at)
{
	const __u32 l3 = at + ETH_LEN;
	void *data = header(skb, l3 + IPV4_LEN);
	struct ethernet *eth;

	if (!data)
		return refused(REASON_MALFORMED);
	eth = data + at;
	p->ethertype = eth->type;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		struct ipv4 *ip = data + l3;

		p->protocol = ip->protocol;
		p->src.w[2] = p->dst.w[2] = V4_MAPPED;
		p->src.w[3] = ip->src;
		p->dst.w[3] = ip->dst;
		if (ip->version_ihl != 0x45 || (ip->fragment & bpf_htons(0x3fff)))
			return PARSED_RARE;
		if (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP)
			return parse_ping(skb, p, l3 + IPV4_LEN);
		return flow_unless(parse_ports(skb, p, l3 + IPV4_LEN));
	}
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV6)) {
		struct ipv6 *ip;

		data = header(skb, l3 + IPV6_LEN);
		if (!data)
			return refused(REASON_MALFORMED);
		ip = data + l3;
		p->protocol = ip->next;
		__builtin_memcpy(p->src.b, ip->src, 16);
		__builtin_memcpy(p->dst.b, ip->dst, 16);
		if (is_mapped(&p->src) || is_mapped(&p->dst))
			return refused(REASON_MALFORMED);
		if (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP)
			return parse_ping(skb, p, l3 + IPV6_LEN);
		return flow_unless(parse_ports(skb, p, l3 + IPV6_LEN));
	}
	return refused(REASON_UNKNOWN_ETHERTYPE);
}

/* Does the same for a packet without an outer header. Global, so verified only once. */
__noinline enum parsed parse_plain(struct __sk_buff *skb, struct packet *p)
{
	return p ? parse_plain_at(skb, p, 0) : refused(REASON_MALFORMED);
}

static __noinline enum result drop_at_tunnel(struct __sk_buff *skb, const struct packet *p,
					     enum reason reason)
{
	struct trace t = { .direction = p->direction };
	__u32 ifindex;

	t.src_peer = ipcache_peer(&p->src, p->ethertype, &ifindex);
	t.dst_peer = ipcache_peer(&p->dst, p->ethertype, &ifindex);
	return drop(skb, p, &t, reason);
}

/*
 * Finds the address of the machine that sent a packet through the tunnel. If that machine
 * says that the original sender is outside the cluster, it marks the packet. It returns the VNI, or
 * -1.
 */
static __noinline int machine_of(struct __sk_buff *skb, union addr *machine)
{
	struct bpf_tunnel_key key;

	if (!bpf_skb_get_tunnel_key(skb, &key, sizeof(key), 0)) {
		machine->d[0] = 0;
		machine->w[2] = V4_MAPPED;
		machine->w[3] = bpf_htonl(key.remote_ipv6[0]);
	} else if (!bpf_skb_get_tunnel_key(skb, &key, sizeof(key), BPF_F_TUNINFO_IPV6)) {
		__builtin_memcpy(machine->b, key.remote_ipv6, 16);
	} else {
		return -1;
	}
	if (key.tunnel_id == ID_WORLD)
		set_mark(skb, MARK_CLIENT);
	else if (key.tunnel_id == VNI_NAMED)
		set_mark(skb, MARK_NAMED);
	return key.tunnel_id;
}

/*
 * Checks that a machine is a node, and that the source of p belongs to it. It returns 0 or
 * the reason to drop.
 */
static __noinline enum reason check_machine(const struct packet *p, const union addr *machine)
{
	const struct tunnel *t = tunnel_find(machine);
	__u64 node;

	if (!t || t->flags != TUNNEL_NODE)
		return REASON_TUNNEL_STRANGER;
	node = t->node;
	t = tunnel_find(place_of(&p->src));
	return t && t->node == node ? 0 : REASON_TUNNEL_SOURCE;
}

/* Returns the record of p's flow if it has a verdict, or NULL. */
static __always_inline struct ct_value *flow_of(const struct packet *p)
{
	return if_judged(ct_of(p));
}

/* Notes whether p belongs to a proxy's connection to a server. */
static __always_inline void note_zone(const struct __sk_buff *skb, struct packet *p)
{
	if (from_proxy(skb) && !(skb->mark & MARK_ANSWERS))
		p->flags |= PKT_OF_PROXY;
}

/* Reports whether p is the next packet of a flow that need not be judged again here. */
static __always_inline bool is_live(const struct packet *p, const struct ct_value *ct, __u32 src)
{
	struct judged judged = ct_judged(ct);

	return judged.generation == generation_sum(p) &&
	       !(judged.flags & (CT_UNJUDGED | CT_DENIED | CT_HOME | CT_PROXY)) &&
	       (!(judged.flags & CT_HIDDEN) || ct->src_identity == SENDER_CLIENT) &&
	       !ct_expired(ct, now_seconds()) && !ct_opens_anew(ct, p, src);
}

/*
 * Does the same for a flow with a container on another node. machine must be the one to
 * which the flow goes.
 */
static __always_inline bool is_established(const struct packet *p, const struct ct_value *ct,
					   __u32 src, const union addr *machine)
{
	const struct ct_side *far = &ct->side[src & 1];

	return is_live(p, ct, src) && side_is_tunnelled(far) && side_node(far) &&
	       machine->w[2] == V4_MAPPED && side_node(far) == machine->w[3] && !machine->d[0];
}

/* Writes the MAC addresses for a packet that enters the container with the address mac. */
static __always_inline bool address_container(struct __sk_buff *skb, const struct config *cfg,
					      const __u8 *mac)
{
	struct ethernet *eth = packet_start(skb);

	if ((void *)(eth + 1) > packet_end(skb))
		return false;
	__builtin_memcpy(eth->dst, mac, 6);
	__builtin_memcpy(eth->src, cfg->gateway_mac, 6);
	return true;
}

/*
 * Sends a packet to the hook before a container, whose program judges it. mark says where
 * it comes from.
 */
static __always_inline enum result send_to_container(struct __sk_buff *skb,
						     const struct config *cfg,
						     const struct endpoint_value *to, __u32 ifindex,
						     __u32 mark)
{
	if (!address_container(skb, cfg, to->mac))
		return DROP_UNREACHABLE;
	if (mark)
		set_mark(skb, mark);
	return bpf_redirect(ifindex, 0);
}

/* Does the work of enter_container() for a packet that the meter has counted. */
static __always_inline enum result enter_metered(struct __sk_buff *skb, const struct packet *p,
						 const struct config *cfg, struct ct_value *ct,
						 __u32 src)
{
	const struct ct_side *to = &ct->side[(src ^ 1) & 1];

	if (!address_container(skb, cfg, to->mac))
		return DROP_UNREACHABLE;
	ct_touch(ct, p, cfg, src, ct->flags, now_seconds());
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), skb->len);
	return bpf_redirect_peer(to->ifindex, 0);
}

/* Delivers the next packet of a flow into its container. */
static __always_inline enum result enter_container(struct __sk_buff *skb, const struct packet *p,
						   const struct config *cfg, struct ct_value *ct,
						   __u32 src)
{
	meter_packet(skb, p, ct, src);
	return enter_metered(skb, p, cfg, ct, src);
}

/*
 * Does the same, and translates the reply of a service. It returns TC_ACT_UNSPEC if the
 * container is not on this node.
 */
static __always_inline enum result enter_flow(struct __sk_buff *skb, struct packet *p,
					      const struct config *cfg, struct ct_value *ct,
					      __u32 src)
{
	if (!ct->side[(src ^ 1) & 1].ifindex)
		return TC_ACT_UNSPEC;
	meter_packet(skb, p, ct, src);
	if (ct_answers(ct->flags, src) && from_service(skb, p, ct))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
	return enter_metered(skb, p, cfg, ct, src);
}

/*
 * Parses a packet at the tunnel's device again, with fragments and ICMP errors. It returns false
 * if the packet has no known flow.
 */
static __always_inline bool parse_again(struct __sk_buff *skb, struct packet *p)
{
	const struct config *cfg = config_get();
	enum parsed parsed;

	if (!cfg)
		return false;
	__builtin_memset(p, 0, sizeof(*p));
	p->direction = DIR_INGRESS;
	p->ifindex = skb->ifindex;
	parsed = parse(skb, p, cfg);
	return (parsed == PARSED_FLOW || parsed == PARSED_RELEASE) && !(p->flags & PKT_NO_FLOW);
}

/* Parses p again, and reports whether it can belong to a client of a service of this node. */
static __always_inline bool may_be_client(struct __sk_buff *skb, struct packet *p)
{
	const struct service_config *services = service_config_get();

	return serves_outside(services) && parse_again(skb, p);
}

/*
 * Translates a packet from a client on another machine to a backend behind the tunnel. For the
 * backend, the client has the address of this node (nat.h). It updates p. It returns 1 for such a
 * packet, 0 for another one, and -1 if it cannot be changed.
 */
static __noinline long translate_leaving(struct __sk_buff *skb, struct packet *p)
{
	struct ct_value *ct;

	if (!may_be_client(skb, p))
		return 0;
	note_zone(skb, p);
	ct = nat_leaving(p);
	if (!ct)
		return 0;
	return nat_leave(skb, p, ct) ? -1 : 1;
}

/* Does the same for the backend's replies. */
static __noinline long translate_entering(struct __sk_buff *skb, struct packet *p)
{
	struct ct_value *ct = may_be_client(skb, p) ? nat_entering(p, NAT_IN) : 0;

	if (!ct || (ct->flags & (CT_DIRECT | CT_MOVED)))
		return 0;
	return nat_enter(skb, p, ct) ? -1 : 1;
}

/*
 * Writes the address of the client that another node has forwarded with p into its record. machine
 * is the sender of the frame; NULL: it was checked. Global, so verified only once.
 */
__noinline int note_client(struct __sk_buff *skb, const struct packet *p, const union addr *machine)
{
	const union addr *known;
	struct ct_value *ct;
	union addr client = {};
	bool same;

	if (!p || (p->flags & PKT_RELATED))
		return 0;
	ct = ct_of(p);
	known = ct && (ct->flags & CT_FORWARDED) ? (const union addr *)ct->service : 0;
	if (!origin_read(skb, &client) && known && !origin_differs(skb, known))
		client = *known;
	same = known && addr_equal(known, &client);
	if ((same && if_judged(ct) && ct_goes_on(ct, p)) || (machine && check_machine(p, machine)))
		return 0;
	if (known && !same)
		ct->expires =
			now_seconds(); /* the port and its verdict belonged to another client */
	if (!(client.d[0] | client.d[1]))
		return 0;
	ct = ct_claim(p, ct, CT_ONE_WAY);
	if (!ct || (ct->flags & CT_REQUESTED))
		return 0;
	if (!(ct->flags & CT_FORWARDED)) {
		__builtin_memcpy(ct->service, &client, 16);
		set_bits(&ct->flags, CT_FORWARDED);
	}
	return if_judged(ct) ? 0 : ct_follow(ct, p, ct_src_side(p), now_seconds());
}

/*
 * Reports whether p, which goes to a container and is not plain TCP or UDP, must pass the host's
 * network stack. Packets with a node's own address avoid it if they can: replies would pass it
 * too, and its route to that address does not lead through the tunnel. So do those that cross
 * networks (crossing.h).
 */
static __noinline bool needs_host(struct __sk_buff *skb, struct packet *p, __u32 ifindex)
{
	bool client = (skb->mark & MARK_MASK) == MARK_CLIENT, known;
	const struct tunnel *t = tunnel_find(&p->src);
	struct ct_value *ct;

	if ((!t || (t->flags != TUNNEL_NODE && !client)) && !routed_node(&p->src) &&
	    !routed_node(&p->dst))
		return true;
	known = parse_again(skb, p);
	if (client && known)
		note_client(skb, p, 0);
	if (client)
		origin_strip(skb);
	if (!known)
		return !client;
	ct = ct_of(p);
	/* Netfilter reassembles a datagram. If it gets one fragment, it needs the shorter ones too.
	 */
	if (!(p->flags & PKT_RELATED) && !fits_link(skb, p, ifindex) &&
	    (ct = ct_claim(p, ct, CT_ONE_WAY)))
		set_bits(&ct->flags, CT_TOO_LONG);
	if (ct && (ct->flags & CT_TOO_LONG) && !(p->flags & PKT_RELATED))
		return true;
	return if_judged(ct) ? !ct->side[(ct_src_side(p) ^ 1) & 1].ifindex : p->flags & PKT_RELATED;
}

/*
 * Does the work of order_fragments() if p, whose sender was checked, can be a backend's reply to a
 * client outside. It overwrites p. Global, so verified only once.
 */
__noinline enum result order_at_tunnel(struct __sk_buff *skb, struct packet *p)
{
	const struct service_config *services = service_config_get();
	const struct config *cfg = config_get();
	enum parsed parsed;
	enum result result;

	if (!p || !cfg || !serves_outside(services) || (skb->mark & MARK_MASK) ||
	    !addr_equal(&p->dst, (const union addr *)nat_node(services, p)))
		return RESULT_CONTINUE;
	*p = (struct packet){ .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	parsed = parse(skb, p, cfg);
	mark_again(skb); /* the copies do not have the address of their sender */
	result = order_fragments(skb, p, parsed);
	comes_again(skb);
	return result;
}

/*
 * Sends p to the hook before a container. If p is too long for it, the host's network stack gets p:
 * it makes fragments, or tells the sender.
 */
static __noinline enum result send_if_fits(struct __sk_buff *skb, const struct packet *p,
					   __u32 ifindex)
{
	const struct endpoint_value *to = endpoint_find(ifindex);
	const struct config *cfg = config_get();

	if (!cfg || !to)
		return drop_failed(skb, p, REASON_NO_ENDPOINT, DIR_INGRESS);
	return fits_link(skb, p, ifindex) ? send_to_container(skb, cfg, to, ifindex, 0) : TC_ACT_OK;
}

/*
 * Delivers p, whose sender was checked, to the hook before the container that has its
 * destination address, or to the host's network stack. rare says that p contains only addresses.
 */
__noinline enum result enter_slowly(struct __sk_buff *skb, struct packet *p, bool by_host,
				    bool rare)
{
	const struct config *cfg;
	const struct tunnel *t;
	__u32 ifindex;

	if (!p)
		return DROP_UNREACHABLE;
	if (is_host(ipcache_peer(&p->dst, p->ethertype, &ifindex))) {
		enum result result = rare ? order_at_tunnel(skb, p) : RESULT_CONTINUE;
		long translated;

		if (result != RESULT_CONTINUE)
			return result;
		translated = translate_entering(skb, p);
		if (translated < 0)
			return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
		result = translated ? send_unrouted(skb, p) : TC_ACT_OK;
		if (result != TC_ACT_OK)
			return result;
		if (rare && (skb->mark & MARK_MASK) == MARK_CLIENT)
			note_client(skb, p, 0); /* now p has its ports */
		return guard_any(skb, p, DIR_INGRESS) == TC_ACT_UNSPEC ? TC_ACT_OK : DROP_REPORTED;
	}
	if (slaves && ifindex)
		return drop_at_tunnel(skb, p, REASON_NO_ENDPOINT); /* its sender would be lost */
	cfg = config_get();
	if (!cfg || cfg->passive)
		return drop_at_tunnel(skb, p, REASON_NO_ENDPOINT); /* no policy would judge it */
	if (ifindex && !by_host && !(rare && needs_host(skb, p, ifindex)))
		return send_if_fits(skb, p, ifindex);
	t = tunnel_find(&p->dst);
	if (t ? t->flags & TUNNEL_HERE :
		ifindex && ((skb->mark & MARK_MASK) == MARK_CLIENT || routed_node(&p->dst)))
		return TC_ACT_OK; /* an adopted container is in no range */
	return drop_at_tunnel(skb, p, REASON_NO_ENDPOINT);
}

/*
 * Notes which container has sent p, whose sender was checked. It delivers p if it is for this node
 * itself.
 */
static __always_inline enum result enter_named(struct __sk_buff *skb, struct packet *p, bool rare)
{
	__u32 ifindex;
	bool to_host = is_host(ipcache_peer(&p->dst, p->ethertype, &ifindex));

	if (!to_host && (skb->mark & MARK_MASK) == MARK_NAMED)
		return drop_at_tunnel(skb, p, REASON_NO_ENDPOINT);
	if (rare)
		parse_again(skb, p); /* for its ports, if they can be known */
	note_container(skb, p);
	set_mark(skb, MARK_NAMED);
	return to_host ? arrive_plainly(skb, &p->src) : TC_ACT_UNSPEC;
}

/*
 * Makes a packet of seal() arrive as it would have without the tunnel. So it may have any source
 * but that of a third node. It returns TC_ACT_UNSPEC if no interface leads to its sender. Global,
 * so verified only once.
 */
__noinline enum result enter_sealed(struct __sk_buff *skb, const struct packet *p,
				    const union addr *machine)
{
	const struct tunnel *t;
	const struct seal *from;
	enum result result;

	if (!p || !machine)
		return DROP_UNREACHABLE;
	t = tunnel_find(machine);
	if (!t || t->flags != TUNNEL_NODE)
		return drop_at_tunnel(skb, p, REASON_TUNNEL_STRANGER);
	from = seal_find(&p->src);
	if (from && (from->flags & SEAL_SOLE) && !is_tunnel_end(t, &from->end))
		return drop_at_tunnel(skb, p, REASON_TUNNEL_SOURCE);
	result = arrive_plainly(skb, &p->src);
	if (result == TC_ACT_UNSPEC)
		result = arrive_plainly(skb, machine);
	if (result != TC_ACT_UNSPEC)
		mark_sealed(skb);
	return result;
}

/*
 * Remembers that the host's network stack has sent p, a packet of a container, into the
 * tunnel. The stack may have translated its addresses, so the replies must go through it
 * too. A reply of the proxy to a client in the name of a container creates no flow, because
 * every packet of that client is judged.
 */
static __noinline void remember_translated(const struct packet *p, const struct config *cfg,
					   bool proxy)
{
	__u32 ifindex, src = ct_src_side(p), now = now_seconds();
	struct ct_value *ct = flow_of(p);

	if (ct && !ct_expired(ct, now)) {
		if (!ct->side[src & 1].ifindex)
			ct_touch(ct, p, cfg, src, ct->flags, now);
		return;
	}
	if (proxy && p->protocol == PROTO_TCP && !(p->flags & PKT_OPENS))
		return;
	ipcache_peer(&p->src, p->ethertype, &ifindex);
	if (ifindex)
		ct_remember(p);
}
