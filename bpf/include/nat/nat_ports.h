/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Gives a flow that leaves the node a port of the node's address. Containers get ports from a range
 * that the host's sockets do not use. Clients of services get them from there too, and from all
 * other ports if that range is crowded.
 */
#pragma once

#include "nat/nat.h"
#include "peer/sender.h"

#define NAT_TRIES 32	 /* how many ports of the range are tried before a packet is dropped */
#define NAT_NEAR_TRIES 8 /* the same for a client of a service, before it gets any port */
#define NAT_WIDE_TRIES                                                                             \
	128 /* with 90 % of all ports taken, about one client in 300,000 finds none */
#define FIRST_USER_PORT 1024 /* servers may trust lower ones */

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
 * Adds the row for the replies to a port of the node's address, unless another flow to p's
 * destination uses that port. Global, so verified once and not for every try.
 */
__noinline bool nat_take_port(const struct packet *p, const union addr *node, __be16 port,
			      __u32 expires)
{
	struct nat_key key = { .hook = NAT_IN, .dst_port = port };
	struct nat_value back = { .expires = expires };

	if (!p || !node)
		return false;
	key.protocol = p->protocol;
	key.src_port = is_icmp(p) ? port : p->dst_port;
	back.port = p->src_port;
	__builtin_memcpy(key.src, p->dst.b, 16);
	__builtin_memcpy(key.dst, node->b, 16);
	__builtin_memcpy(back.addr, p->src.b, 16);
	return nat_claim(&key, &back, false);
}

/*
 * Takes a free port with nat_take_port(). If possible, it is the source port of p. It
 * returns 0 if no free port was found. share limits the search to the ports of nat_share().
 * Global, so verified only once.
 */
__noinline int nat_port(const struct packet *p, const union addr *node, __u32 expires, bool share)
{
	const struct service_config *cfg = service_config_get();
	__be16 port;

	if (!p || !cfg || cfg->nat_port_max < cfg->nat_port_min)
		return 0;
	port = nat_is_port(cfg, p->src_port) ? p->src_port : nat_any_port(cfg);
	for (int i = 0; i < NAT_TRIES; i++) {
		if (share)
			port = nat_share(cfg, &p->src, port);
		if (nat_take_port(p, node, port, expires))
			return port;
		port = nat_any_port(cfg);
	}
	return 0;
}

/* Adds the row that replaces the source of p's flow when it leaves the node. */
static __noinline bool nat_source(const struct packet *p, const union addr *node, __be16 port,
				  __u32 expires)
{
	struct nat_value v = { .expires = expires, .port = port, .source = 1 };
	struct nat_key key = nat_key_of(p, NAT_OUT);

	__builtin_memcpy(v.addr, node->b, 16);
	return nat_put(&key, &v);
}

/*
 * Replaces the source of p's flow with an address of the node when it leaves the node. Inline,
 * because a chain of calls may have only eight frames.
 */
static __always_inline bool nat_masquerade(const struct packet *p, const union addr *node,
					   __u32 expires, bool share)
{
	__be16 port = nat_port(p, node, expires, share);

	return port && nat_source(p, node, port, expires);
}

static __always_inline __be16 any_user_port(void)
{
	return bpf_htons(FIRST_USER_PORT +
			 ((__u64)bpf_get_prandom_u32() * (65536 - FIRST_USER_PORT) >> 32));
}

enum host_socket {
	HOST_NO_SOCKET,
	HOST_LISTENS,
	HOST_CONNECTED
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
	bool listens;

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
	listens = sk->state == SOCKET_LISTEN;
	bpf_sk_release(sk);
	return listens ? HOST_LISTENS : HOST_CONNECTED;
}

/*
 * Does the same as nat_masquerade() with a port that no socket of the host uses for p's
 * destination. Unless wide is set, it is from the range for translated sources. Global, so verified
 * only once.
 */
__noinline bool nat_forward(struct __sk_buff *skb, const struct packet *p, const union addr *node,
			    __u32 expires, bool wide)
{
	const struct service_config *cfg = service_config_get();
	__be16 port;

	if (!p || !node || !cfg || cfg->nat_port_max < cfg->nat_port_min)
		return false;
	port = nat_is_port(cfg, p->src_port) ? p->src_port : nat_any_port(cfg);
	for (int i = 1; i <= NAT_WIDE_TRIES; i++) {
		if (!host_socket(skb, p, &p->dst, node, (__u32)p->dst_port << 16 | port) &&
		    nat_take_port(p, node, port, expires))
			return nat_source(p, node, port, expires);
		port = i < NAT_NEAR_TRIES || !wide ? nat_any_port(cfg) : any_user_port();
	}
	return false;
}

/*
 * Gives the host's own flow p another port, if a client of a service has its port for that
 * destination. It returns 1 if it has added rows, 0 if none are needed, and -1 if no port is free.
 * Global, so verified only once.
 */
__noinline int nat_make_way(struct __sk_buff *skb, const struct packet *p)
{
	const struct service_config *services = service_config_get();
	const struct config *cfg = config_get();
	struct nat_key key = { .hook = NAT_IN };
	const struct nat_value *v;
	__u32 expires;

	if (!p || !cfg || !services || !nat_may_open(p) || (p->flags & PKT_RELATED) ||
	    !addr_equal(&p->src, (const union addr *)nat_node(services, p)))
		return 0;
	key.protocol = p->protocol;
	__builtin_memcpy(key.src, p->dst.b, 16);
	__builtin_memcpy(key.dst, p->src.b, 16);
	key.src_port = p->dst_port;
	key.dst_port = p->src_port;
	v = nat_row(&key);
	if (!v || v->set || !nat_lives(v, now_seconds()) ||
	    (addr_equal((const union addr *)v->addr, &p->src) && v->port == p->src_port) ||
	    nat_find(p, NAT_OUT))
		return 0;
	expires = now_seconds() + nat_lifetime(cfg, p->protocol, 0);
	return nat_forward(skb, p, &p->src, expires, true) ? 1 : -1;
}
