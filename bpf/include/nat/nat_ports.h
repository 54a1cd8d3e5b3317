/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Gives a flow that leaves the node a port of the node's address. It gets one from a range that the
 * host's sockets do not use, or any other port if that range is crowded. As with Linux, a
 * privileged port stays privileged, and a masqueraded flow may keep its own.
 */
#pragma once

#include "nat/nat.h"
#include "peer/sender.h"

#define NAT_NEAR_TRIES 8 /* how many ports of the range are tried before a flow gets any port */
#define NAT_TRIES 128	 /* with 90 % of all ports taken, about one flow in 300,000 finds none */
/* In the second half of its tries, a flow takes the port of a short one that is idle so long. */
#define NAT_IDLE_SECONDS 30	   /* as in Linux's conntrack */
#define FIRST_USER_PORT 1024	   /* servers may trust lower ones */
#define FIRST_EPHEMERAL_PORT 32768 /* Linux's default */

static __always_inline __be16 nat_any_port(const struct service_config *cfg)
{
	__u32 ports = cfg->nat_port_max - cfg->nat_port_min + 1;

	return bpf_htons(cfg->nat_port_min + ((__u64)bpf_get_prandom_u32() * ports >> 32));
}

/* Reports whether a port is in the range for translated sources. */
static __always_inline bool nat_is_port(const struct service_config *cfg, __be16 port)
{
	return bpf_ntohs(port) >= cfg->nat_port_min && bpf_ntohs(port) <= cfg->nat_port_max;
}

/*
 * Returns the port that a container may use instead of the given one: one of each two
 * neighbouring ports. Which one it is depends on the container. So if a container takes all
 * ports that it can get, the others can still use half of theirs.
 */
static __always_inline __be16 nat_share(const struct service_config *cfg,
					const union addr *container, __be16 port)
{
	__u32 i = bpf_ntohs(port) - cfg->nat_port_min;
	__u64 h = container->d[0] ^ container->d[1] ^ i >> 1;

	/* The same hash function as in maglev_place(). */
	h = (h ^ h >> 33) * 0xff51afd7ed558ccdULL;
	h = (h ^ h >> 33) * 0xc4ceb9fe1a85ec53ULL;
	i = cfg->nat_port_min + ((i & ~1U) | h >> 63);
	return i > cfg->nat_port_max ? port : bpf_htons(i);
}

/* Returns the node's address for translated sources. */
static __always_inline const __u8 *nat_node(const struct service_config *cfg,
					    const struct packet *p)
{
	return p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? cfg->source4 : cfg->source6;
}

/*
 * Reports whether a connection only waits out TIME_WAIT, or whether a flow without a handshake has
 * not gone on after its reply, and is idle. Whoever sets a longer lifetime than the default expects
 * late replies.
 */
static __always_inline bool may_lose_port(const struct ct_value *ct, __u8 protocol)
{
	const struct config *cfg = config_get();

	if (has_connections(protocol))
		return ct_only_waits(ct);
	return cfg && !(ct->flags & CT_ASSURED) && cfg->other_seconds <= DATAGRAM_SECONDS &&
	       ct->expires - now_seconds() + NAT_IDLE_SECONDS <= cfg->other_seconds;
}

/*
 * Gives ct, the record of p's flow, a port of its address `node`, unless another flow to the same
 * destination uses that port. With urgent, an idle one may lose it. If several CPUs want the port
 * of an old flow, only one of them gets it. Global, so verified once and not for every try.
 */
__noinline bool nat_take_port(const struct packet *p, struct ct_value *ct, __be16 port, bool urgent)
{
	struct scratch *s = scratch_get();
	struct ct_value *other;
	struct nat_link *link;

	if (!p || !ct || !s)
		return false;
	ct->node_port = port; /* first, or another CPU would take the link for an old one */
	return_key_of(&s->outer, ct, p->protocol);
	link = bpf_map_lookup_elem(&nat, &s->outer);
	other = link ? link_target(&s->outer, link) : 0;
	if (other != ct) {
		if (other && !(urgent && may_lose_port(other, p->protocol)))
			goto taken;
		if (link && __sync_lock_test_and_set(&link->taken, 1))
			goto taken;
		if (other)
			other->expires = now_seconds();
		if (!link_put(s, p, link))
			goto taken;
	}
	set_bits(&ct->flags, CT_SNAT);
	return true;
taken:
	ct->node_port = 0;
	return false;
}

static __always_inline __be16 port_among(__u32 first, __u32 end)
{
	return bpf_htons(first + ((__u64)bpf_get_prandom_u32() * (end - first) >> 32));
}

static __always_inline bool is_privileged(__be16 port)
{
	return bpf_ntohs(port) < FIRST_USER_PORT;
}

/* Returns any port from the range that Linux would replace a port from (nf_nat_core.c). */
static __always_inline __be16 port_like(__be16 port)
{
	if (!is_privileged(port))
		return port_among(FIRST_USER_PORT, 65536);
	return bpf_ntohs(port) < 512 ? port_among(1, 512) : port_among(600, FIRST_USER_PORT);
}

enum host_socket {
	HOST_NO_SOCKET,
	HOST_LISTENS,
	HOST_CONNECTED,
	HOST_TIME_WAIT
};

/*
 * Returns the kind of the host's socket that would get a packet of p's protocol. ports has the
 * remote port in its upper half. Global, so verified only once.
 */
__noinline enum host_socket host_socket(struct __sk_buff *skb, const struct packet *p,
					const union addr *remote, const union addr *local,
					__u32 ports)
{
	struct bpf_sock_tuple tuple = {};
	__u32 size = sizeof(tuple.ipv6);
	struct bpf_sock *sk;
	__u32 state;

	if (!p || !remote || !local || (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP))
		return HOST_NO_SOCKET;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		size = sizeof(tuple.ipv4);
		tuple.ipv4.saddr = remote->w[3];
		tuple.ipv4.daddr = local->w[3];
		tuple.ipv4.sport = ports >> 16;
		tuple.ipv4.dport = ports;
	} else {
		__builtin_memcpy(tuple.ipv6.saddr, remote->b, 16);
		__builtin_memcpy(tuple.ipv6.daddr, local->b, 16);
		tuple.ipv6.sport = ports >> 16;
		tuple.ipv6.dport = ports;
	}
	if (p->protocol == PROTO_UDP) {
		sk = bpf_sk_lookup_udp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
		if (!sk)
			return HOST_NO_SOCKET;
		bpf_sk_release(sk);
		return HOST_LISTENS;
	}
	sk = bpf_skc_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return HOST_NO_SOCKET;
	state = sk->state;
	bpf_sk_release(sk);
	if (state == SOCKET_TIME_WAIT)
		return HOST_TIME_WAIT;
	return state == SOCKET_LISTEN ? HOST_LISTENS : HOST_CONNECTED;
}

/* How nat_source() chooses a port. */
#define PORT_SHARED 1U /* within the range, only one of nat_share() */
#define PORT_WIDE 2U   /* outside the range too */
#define PORT_OWN 4U    /* the flow is the host's, so a socket has its port */
#define PORT_KEPT 8U   /* only the port that the flow has */
#define PORT_SAME 16U  /* that port first */

/*
 * Returns PORT_SAME if p's program may depend on its port. Other programs masquerade too, and the
 * ports that they have kept are not known here. So a connection from an ephemeral port avoids them.
 */
static __always_inline __u32 port_wish(const struct packet *p)
{
	bool chosen = p->protocol == PROTO_TCP && bpf_ntohs(p->src_port) < FIRST_EPHEMERAL_PORT;

	return chosen || p->protocol == PROTO_UDP ? PORT_SAME : 0;
}

/* Returns the port for a try of nat_source(). Global, so verified once and not for every try. */
__noinline int nat_try_port(const struct packet *p, int try, __u32 how)
{
	const struct service_config *cfg = service_config_get();
	__be16 port;

	if (!p || !cfg)
		return 0;
	if (!try && (how & PORT_SAME) && p->src_port)
		return p->src_port;
	if ((how & PORT_WIDE) && try < 2 * NAT_NEAR_TRIES && !is_icmp(p) &&
	    is_privileged(p->src_port))
		return port_like(p->src_port);
	if (!try && (nat_is_port(cfg, p->src_port) || (how & PORT_KEPT)))
		port = p->src_port;
	else if (cfg->nat_port_max < cfg->nat_port_min || (how & PORT_KEPT))
		return 0;
	else
		port = try < NAT_NEAR_TRIES || !(how & PORT_WIDE) ?
			       nat_any_port(cfg) :
			       port_among(FIRST_USER_PORT, 65536);
	return (how & PORT_SHARED) && nat_is_port(cfg, port) ? nat_share(cfg, &p->src, port) : port;
}

/*
 * Gives ct, the record of p's flow, an address of the node as its source, with a port that no
 * socket of the host uses for p's destination. Global, so verified only once.
 */
__noinline bool nat_source(struct __sk_buff *skb, const struct packet *p, struct ct_value *ct,
			   const union addr *node, __u32 how)
{
	if (!p || !ct || !node)
		return false;
	if (ct->flags & (CT_REQUESTED | CT_SNAT)) {
		if (ct_src_side(p) != nat_client(ct) || (ct->flags & (CT_DIRECT | CT_MOVED)))
			return false;
		if (ct->flags & CT_SNAT)
			return true;
	} else {
		nat_note_ends(ct, p);
		if (ct_src_side(p))
			set_bits(&ct->flags, CT_CLIENT);
	}
	__builtin_memcpy(ct->node, node, 16);
	for (int i = 0; i < NAT_TRIES; i++) {
		__be16 port = nat_try_port(p, i, how);

		if (!port)
			break;
		if (i && port == bpf_htons(PORT_OF_AZURE))
			continue;
		if (((!i && (how & PORT_OWN)) ||
		     !host_socket(skb, p, &p->dst, node, (__u32)p->dst_port << 16 | port)) &&
		    nat_take_port(p, ct, port, i >= NAT_TRIES / 2))
			return true;
	}
	return false;
}

/* Does the same for a flow that may have no record yet. Global, so verified only once. */
__noinline bool nat_masquerade(struct __sk_buff *skb, const struct packet *p,
			       const union addr *node, __u32 how)
{
	return p && nat_source(skb, p, ct_claim(p, ct_of(p), 0), node, how);
}

/*
 * Reports whether the replies to p would go elsewhere: to another client, which has got p's port,
 * or to the backend that p's receiver uses at that port.
 */
static __noinline bool port_is_lent(const struct packet *p)
{
	struct nat_key key
		__attribute__((aligned(8))) = { .protocol = p->protocol, .hook = NAT_IN };
	const struct nat_link *link;
	const struct ct_value *ct;

	__builtin_memcpy(key.src, p->dst.b, 16);
	__builtin_memcpy(key.dst, p->src.b, 16);
	key.src_port = p->dst_port;
	key.dst_port = p->src_port;
	link = bpf_map_lookup_elem(&nat, &key);
	ct = link ? link_target(&key, link) : 0;
	if (ct && ct->set &&
	    nat_asks(ct, key.src, key.dst, (struct ports){ key.src_port, key.dst_port }))
		return ct->backend_port != p->src_port || !is_addr(&p->src, ct->backend);
	return ct && ct->node_port == p->src_port && is_addr(&p->src, ct->node) &&
	       !(ct->client_port == p->src_port && is_addr(&p->src, ct->client));
}

/*
 * Gives the host's own flow p another port, if a translated flow has its port for that
 * destination. It returns 1 if it has added a translation, 0 if none is needed, and -1 if no port
 * is free. Global, so verified only once.
 */
__noinline int nat_make_way(struct __sk_buff *skb, const struct packet *p)
{
	if (!p || !nat_may_open(p) || (p->flags & PKT_RELATED) || !port_is_lent(p))
		return 0;
	return nat_masquerade(skb, p, &p->src, PORT_WIDE) ? 1 : -1;
}
