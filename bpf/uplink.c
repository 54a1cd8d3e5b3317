//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The two programs on each interface to the outside. They handle services for clients on
 * other machines, policies for the node itself, and packets between containers on different
 * nodes without the tunnel. They do not change other packets. balancer.h has the
 * translation, and l2.h the answers to ARP and neighbour discovery.
 *
 * uplink_in and uplink_out need an Ethernet header. link_in and link_out work on any link, and
 * leave the delivery of packets to the host's network stack, unless it would misroute them.
 */
#include "parse/arrival.h"
#include "uplink/balancer.h"
#include "uplink/bridge.h"
#include "parse/early.h"
#include "report/event.h"
#include "policy/host.h"
#include "uplink/l2.h"
#include "tunnel/native.h"
#include "parse/parse.h"
#include "uplink/scout.h"
#include "tunnel/seal.h"
#include "uplink/stacked.h"
#include "uplink/unserved.h"

static __always_inline enum parsed parse_ethernet(struct __sk_buff *skb, struct packet *p)
{
	const struct config *cfg = config_get();

	return cfg ? parse(skb, p, cfg) : PARSED_NOT_IP;
}

/* Reports whether p has a flow. Other packets are never translated. */
static __always_inline bool has_flow(const struct packet *p, enum parsed parsed)
{
	return (parsed == PARSED_FLOW || parsed == PARSED_RELEASE) && !(p->flags & PKT_NO_FLOW);
}

/* Reports whether there are services. The programs are also attached for other purposes. */
static __always_inline bool serves(void)
{
	return serves_outside(service_config_get());
}

/*
 * Reports whether another node would accept p, which this node did not send itself, as a
 * frame of the tunnel. A container cannot open such a flow, but it could reply to one.
 */
static __noinline bool forges_tunnel(const struct __sk_buff *skb, const struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;

	if (!o || !entered_by(skb) || p->protocol != PROTO_UDP || p->dst_port != o->port)
		return false;
	t = tunnel_find(&p->dst);
	return t && (t->flags & TUNNEL_NODE);
}

/* A quick check before enter_framed(): frames are UDP over IPv4, to the tunnel's port. */
static __always_inline bool may_be_frame(const struct __sk_buff *skb, const struct overlay *o)
{
	const struct frame *f = packet_start(skb);

	return (void *)(&f->ports + 1) > packet_end(skb) ||
	       (f->ip.protocol == PROTO_UDP && f->ports.dst == o->port);
}

/*
 * Reports whether skb is an encrypted packet for this node. The programs have nothing to do for
 * it: they see its content after it is decrypted.
 */
static __always_inline bool is_sealed(const struct __sk_buff *skb)
{
	const struct ethernet *eth = packet_start(skb);
	const struct ipv4 *ip = (const void *)(eth + 1);
	struct framing f;

	if ((void *)(ip + 1) > packet_end(skb) || ip->protocol != PROTO_ESP ||
	    eth->type != bpf_htons(ETHERTYPE_IPV4))
		return false;
	f = framing_get();
	return f.encrypted && f.ipv4 && f.ipv4 == ip->dst;
}

/*
 * Removes a VLAN tag that has only a priority, as the kernel would. It returns false if the packet
 * has the tag of a VLAN: then it comes again through the interface of that VLAN.
 */
static __always_inline bool untag(struct __sk_buff *skb)
{
	return !skb->vlan_present ||
	       (!(skb->vlan_tci & VLAN_ID) && !bpf_skb_vlan_pop(skb) && !skb->vlan_present);
}

/*
 * Handles a packet that untag() has refused. The kernel removes any number of tags that have only
 * a priority, and then accepts the packet in them.
 */
static __noinline enum result guard_tagged(struct __sk_buff *skb, struct packet *p)
{
	if (skb->vlan_present && (skb->vlan_tci & VLAN_ID))
		return TC_ACT_UNSPEC;
	return encrypts || endpoint_find(LOOPBACK) ?
		       refuse_packet(skb, p, REASON_UNKNOWN_ETHERTYPE) :
		       TC_ACT_UNSPEC;
}

/*
 * Reports whether skb may be sent to this hook again. Then the kernel forgets that it has decrypted
 * the packet, and the host's IPsec policy drops it.
 */
static __noinline bool may_come_again(struct __sk_buff *skb)
{
	struct bpf_xfrm_state state;

	return !knows_ipsec || bpf_skb_get_xfrm_state(skb, 0, &state, sizeof(state), 0);
}

/* Does the work of order_fragments() for the addresses of services. Global, so verified only once.
 */
__noinline enum result order_at_uplink(struct __sk_buff *skb, const struct packet *p,
				       enum parsed parsed)
{
	union addr to;

	if (!p)
		return DROP_UNREACHABLE;
	to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */
	if (parsed == PARSED_HOLD &&
	    (!serves() || !may_come_again(skb) || must_be_sealed(&p->src) ||
	     (!bpf_map_lookup_elem(&node_addresses, &to) &&
	      !bpf_map_lookup_elem(&service_ips, &to))))
		return RESULT_CONTINUE;
	return order_fragments(skb, p, parsed);
}

/*
 * Handles a translated request that serve() has left to the host's network stack. The stack checks
 * its source, and routes the replies, with the backend's address in the place of the service's. It
 * returns TC_ACT_OK if the stack gets p. Global, so verified only once.
 */
__noinline enum result enter_by_rule(struct __sk_buff *skb, const struct packet *p)
{
	const struct config *cfg = config_get();
	const struct endpoint_value *to;
	const struct ct_value *ct;
	const struct hop *hop;
	__u32 ifindex;

	if (!p || !cfg || (skb->mark & MARK_MASK) || is_routed_back(skb, p) ||
	    !service_routes_back(skb, p))
		return TC_ACT_OK;
	hop = hop_to(skb, &p->src);
	if (hop && !has_route(hop->err))
		set_mark(skb, MARK_SERVED); /* the stack will not see the replies */
	if (host_filters())
		return TC_ACT_OK;
	ipcache_peer(&p->dst, p->ethertype, &ifindex);
	to = ifindex && !ip_offset(p) && !framing_get().encrypted ? endpoint_find(ifindex) : 0;
	if (!to || (to->flags & ENDPOINT_ADOPTED) || !fits_link(skb, p, ifindex))
		return TC_ACT_OK;
	ct = flow_of(p);
	if (ct && !ct_expired(ct, now_seconds()) && !ct_opens_anew(ct, p, ct_src_side(p)) &&
	    !side_is_served(&ct->side[ct_src_side(p) & 1]))
		return TC_ACT_OK; /* it has begun in the stack */
	if (!with_ethernet(skb, p))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
	return send_to_container(skb, cfg, to, ifindex, MARK_SERVED);
}

/* Reports whether p loses nothing if it enters its interface again. */
static __noinline bool may_follow_scout(struct __sk_buff *skb, const struct packet *p)
{
	return !is_outside_fragment(p) && !may_be_reassembled(skb, p) && may_come_again(skb);
}

/* Handles a packet from outside that has a flow, on a node with services. */
static __always_inline enum result enter_served(struct __sk_buff *skb, struct packet *p)
{
	__u32 scouted = host_filters() && may_follow_scout(skb, p) ? send_scout(skb, p) : 0;
	enum result result = enter(skb, p);
	bool translated = result == TC_ACT_UNSPEC;

	result = refuse_stranded(skb, p, result);
	if (result == TC_ACT_UNSPEC)
		result = guard_host(skb, p, PARSED_FLOW, DIR_INGRESS);
	if (result != TC_ACT_UNSPEC || !translated)
		return result;
	result = enter_by_rule(skb, p);
	if (result == TC_ACT_OK)
		result = send_unrouted(skb, p);
	if (result != TC_ACT_OK)
		return result;
	admit(skb, p);
	if (scouted)
		return follow_scout(skb, p, scouted);
	return may_come_again(skb) ? track_anew(skb, p) : TC_ACT_UNSPEC;
}

/* With TC_ACT_UNSPEC, the next program of the hook gets the packet. */
SEC("tc") enum result uplink_in(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	const struct overlay *o = overlay_get();
	enum parsed parsed;
	enum result result;

	forget_leaving(skb);
	if (comes_again(skb))
		return enter_again(skb);
	if (slaves)
		set_mark(skb, MARK_OUTSIDE);
	if (skb->pkt_type == PACKET_OTHERHOST || is_sealed(skb))
		return TC_ACT_UNSPEC;
	if (!untag(skb))
		return guard_tagged(skb, &p);
	if ((skb->mark & MARK_MASK) == MARK_TO_PROXY)
		return TC_ACT_UNSPEC; /* it comes from return_to_host() */
	if (o) {
		result = slaves || !may_be_frame(skb, o) ? RESULT_CONTINUE : enter_framed(skb);
		if (result == RESULT_TO_BACKEND)
			return enter_framed_direct(skb, &p);
		if (result != RESULT_CONTINUE)
			return result;
	}
	if (encrypts) {
		result = admit_sealed(skb, &p);
		if (result != RESULT_CONTINUE)
			return result;
		p = (struct packet){ .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	}
	if (o) {
		result = enter_natively(skb, &p);
		if (result != TC_ACT_UNSPEC)
			return result;
		p = (struct packet){ .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	}
	if (!o && !serves() && !endpoint_find(LOOPBACK))
		return TC_ACT_UNSPEC;
	parsed = parse_ethernet(skb, &p);
	if (is_outside_fragment(&p)) {
		result = order_at_uplink(skb, &p, parsed);
		if (result != RESULT_CONTINUE)
			return result;
	}
	if (!has_flow(&p, parsed) || is_portless(p.protocol)) {
		result = l2_config_get() ? l2_enter(skb, &p) : RESULT_CONTINUE;
		if (result == RESULT_CONTINUE)
			result = serves() ? drop_stranded(skb, &p) : TC_ACT_UNSPEC;
		return result == TC_ACT_UNSPEC ? guard_any(skb, &p, DIR_INGRESS) : result;
	}
	if (nat_may_open(&p))
		note_unnamed(skb, &p);
	return serves() ? enter_served(skb, &p) : guard_host(skb, &p, PARSED_FLOW, DIR_INGRESS);
}

/* Lets p leave with the result of hint_for(). */
static __always_inline enum result send_hinted(struct __sk_buff *skb, const struct packet *p,
					       int ttl)
{
	return ttl && hint_write(skb, p, ttl) ? refuse_packet(skb, p, REASON_MALFORMED) :
						TC_ACT_UNSPEC;
}

static __always_inline enum result leave_ethernet(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	enum result result;
	bool may_name;
	int ttl;

	note_arrival(skb);
	if ((skb->mark & MARK_MASK) == MARK_STRAIGHT) { /* from send_to_node() */
		set_mark(skb, 0);
		return check_frame(skb, &p);
	}
	remember_native(skb);
	if (!serves() && from_host(skb) && !from_proxy(skb) && !endpoint_find(LOOPBACK))
		return then_seal(skb, &p, TC_ACT_UNSPEC);
	if (!has_flow(&p, parse_ethernet(skb, &p))) {
		if (skb->vlan_present)
			return TC_ACT_UNSPEC; /* it was judged at the interface of its VLAN */
		result = leave_unchanged(skb, &p, false);
		if (result == TC_ACT_UNSPEC)
			result = guard_any(skb, &p, DIR_EGRESS);
		return then_seal(skb, &p, result);
	}
	if (forges_tunnel(skb, &p))
		return refuse_packet(skb, &p, REASON_TUNNEL_FORGED);
	if (from_proxy(skb))
		clamp_for_container(skb, &p);
	result = guard_host(skb, &p, PARSED_FLOW, DIR_EGRESS);
	may_name = !is_proxys_frame(skb);
	ttl = hint_for(skb, &p);
	if (result == TC_ACT_UNSPEC && serves())
		result = leave(skb, &p);
	if (result == TC_ACT_UNSPEC && may_name && nat_may_open(&p))
		result = send_named(skb, &p);
	return result == TC_ACT_UNSPEC ? then_seal(skb, &p, send_hinted(skb, &p, ttl)) : result;
}

SEC("tc") enum result uplink_out(struct __sk_buff *skb)
{
	return has_left_above(skb) ? TC_ACT_UNSPEC : note_leaving(skb, leave_ethernet(skb));
}

/*
 * Reports whether p, from parse_any(), belongs to a flow at an interface for clients of services.
 * For an ICMP error, it reads the quoted packet.
 */
static __always_inline bool may_translate(struct __sk_buff *skb, struct packet *p,
					  enum parsed parsed)
{
	if (!has_flow(p, parsed) || !serves() || !bpf_map_lookup_elem(&uplink_sources, &p->ifindex))
		return false;
	return !(p->flags & PKT_RELATED) || !parse_cited(skb, p);
}

/*
 * Marks a packet that another node has sent to a container without the tunnel. There is no MAC
 * address that shows its sender, so it must come through an interface that leads to that node.
 */
static __noinline void mark_native(struct __sk_buff *skb, const struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	union addr machine;
	__u32 ifindex = 0;

	if (!o || !(o->native & NATIVE_TAKES) || ip_offset(p) == ETH_LEN)
		return;
	t = tunnel_find(&p->src);
	if (t && t->flags == TUNNEL_NODE)
		ipcache_peer(&p->dst, p->ethertype, &ifindex);
	if (!t || (t->flags && !ifindex))
		return;
	machine = machine_with(t);
	if (hop_back(skb, &machine, TRIES_MANY, false))
		set_mark(skb, ifindex ? MARK_ADMITTED : MARK_BY_HOST);
}

SEC("tc") enum result link_in(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	enum result result = TC_ACT_UNSPEC;
	enum parsed parsed;

	forget_leaving(skb);
	if (comes_again(skb))
		return enter_again(skb);
	if (slaves)
		set_mark(skb, MARK_OUTSIDE);
	if (skb->pkt_type == PACKET_OTHERHOST || (skb->mark & MARK_MASK) == MARK_TO_PROXY)
		return TC_ACT_UNSPEC;
	if (!untag(skb))
		return guard_tagged(skb, &p);
	if (encrypts && admit_sealed(skb, &p) != RESULT_CONTINUE)
		return DROP_REPORTED;
	parsed = parse_any(skb, &p);
	if (is_outside_fragment(&p) && bpf_map_lookup_elem(&uplink_sources, &p.ifindex)) {
		enum result ordered = order_at_uplink(skb, &p, parsed);

		if (ordered != RESULT_CONTINUE)
			return ordered;
	}
	mark_native(skb, &p);
	if (nat_may_open(&p))
		note_unnamed(skb, &p);
	if (!is_portless(p.protocol) && may_translate(skb, &p, parsed))
		return enter_served(skb, &p);
	if (serves() && bpf_map_lookup_elem(&uplink_sources, &p.ifindex))
		result = drop_stranded(skb, &p);
	return result == TC_ACT_UNSPEC ? guard_host(skb, &p, parsed, DIR_INGRESS) : result;
}

static __always_inline enum result leave_link(struct __sk_buff *skb)
{
	struct packet p = {};
	enum parsed parsed;
	enum result result;
	int ttl;

	note_arrival(skb);
	if ((skb->mark & MARK_MASK) == MARK_STRAIGHT) { /* from send_to_node() */
		set_mark(skb, 0);
		return check_frame(skb, &p);
	}
	if (skb->vlan_present)
		return TC_ACT_UNSPEC;
	parsed = parse_any(skb, &p);
	if (!(p.flags & PKT_RELATED) && forges_tunnel(skb, &p))
		return refuse_packet(skb, &p, REASON_TUNNEL_FORGED);
	if (from_proxy(skb))
		clamp_for_container(skb, &p);
	result = guard_host(skb, &p, parsed, DIR_EGRESS);
	ttl = parsed == PARSED_FLOW || parsed == PARSED_RELEASE ? hint_for(skb, &p) : 0;
	if (result == TC_ACT_UNSPEC)
		result = may_translate(skb, &p, parsed) ? leave(skb, &p) :
							  leave_unchanged(skb, &p, false);
	return result == TC_ACT_UNSPEC ? then_seal(skb, &p, send_hinted(skb, &p, ttl)) : result;
}

SEC("tc") enum result link_out(struct __sk_buff *skb)
{
	return has_left_above(skb) ? TC_ACT_UNSPEC : note_leaving(skb, leave_link(skb));
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
