/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * What the programs do for the proxies: the one for DNS, and the one for requests (L7). A
 * container's request is delivered to a socket of the proxy, as if that were the server.
 * The proxy sends its request to the server from the container's address, and the server's
 * reply is delivered to the proxy's socket. Sockets of the proxy have MARK_FROM_PROXY,
 * which no container can set.
 */
#pragma once

#include "report/event.h"
#include "track/ipcache.h"
#include "maps/maps.h"
#include "packet/rewrite.h"
#include "peer/sender.h"

static __always_inline bool from_proxy(const struct __sk_buff *skb)
{
	return (skb->mark & MARK_MASK) == MARK_FROM_PROXY;
}

static __always_inline void mark_to_proxy(struct __sk_buff *skb, bool looped)
{
	skb->mark = (skb->mark & ~(MARK_MASK | MARK_NOT_LOOPED)) | MARK_TO_PROXY |
		    (looped ? 0 : MARK_NOT_LOOPED);
}

/* Reports whether a socket belongs to the proxy. */
static __always_inline bool is_proxys(const struct bpf_sock *sk)
{
	return (sk->mark & MARK_MASK) == MARK_FROM_PROXY;
}

/* Fills tuple with the addresses and ports of p, and returns the size that is used. */
static __always_inline __u32 tuple_of(struct bpf_sock_tuple *tuple, const struct packet *p)
{
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		tuple->ipv4.saddr = p->src.w[3];
		tuple->ipv4.daddr = p->dst.w[3];
		tuple->ipv4.sport = p->src_port;
		tuple->ipv4.dport = p->dst_port;
		return sizeof(tuple->ipv4);
	}
	__builtin_memcpy(tuple->ipv6.saddr, p->src.b, 16);
	__builtin_memcpy(tuple->ipv6.daddr, p->dst.b, 16);
	tuple->ipv6.sport = p->src_port;
	tuple->ipv6.dport = p->dst_port;
	return sizeof(tuple->ipv6);
}

/*
 * Makes sure that the host accepts a packet from a container, whatever its destination is.
 * The interface of an adopted endpoint may belong to a bridge, which would forward the
 * packet to another container, and whose firewall (br_netfilter) removes the socket from
 * the packet. A bridge does not forward packets to a link-local address, but delivers them
 * to the host. Our own interfaces have no row in devices.
 */
static __noinline void accept_at_host(struct __sk_buff *skb)
{
	__u32 ifindex = skb->ifindex;
	struct ethernet *eth = packet_start(skb);

	if (bpf_map_lookup_elem(&devices, &ifindex) && (void *)(eth + 1) <= packet_end(skb)) {
		__builtin_memcpy(eth->dst, "\x01\x80\xc2\x00\x00\x02", 6);
		bpf_skb_change_type(skb, 0); /* PACKET_HOST */
	}
	mark_to_proxy(skb, false);
}

/*
 * Assigns the packet to sk, and releases the reference to sk. It returns false if that is
 * not possible.
 */
static __always_inline bool assign(struct __sk_buff *skb, struct bpf_sock *sk)
{
	long err = bpf_sk_assign(skb, sk, 0);

	bpf_sk_release(sk);
	if (err)
		return false;
	accept_at_host(skb);
	return true;
}

#define TCP_FLAG_ACK 16

/*
 * Adds the flag ACK to the SYN p, which goes to a closed socket (TIME_WAIT). Linux would pass a
 * plain SYN on to whatever listens at its destination, and so past the proxy. Now the socket
 * answers with an ACK. The client resets that, which ends the socket, and repeats its SYN at once.
 */
static __noinline void provoke_reset(struct __sk_buff *skb, const struct packet *p)
{
	bool whole;
	__u32 l4 = transport(skb, p, ip_offset(p), &whole);
	__be16 old, new;

	if (!l4 || bpf_skb_load_bytes(skb, l4 + 12, &old, sizeof(old)))
		return;
	new = old | bpf_htons(TCP_FLAG_ACK);
	if (!bpf_l4_csum_replace(skb, l4 + checksum_offset(PROTO_TCP), old, new, sizeof(new)))
		bpf_skb_store_bytes(skb, l4 + 12, &new, sizeof(new), 0);
}

enum assigned {
	NOT_ASSIGNED,
	TO_OPEN_SOCKET,
	TO_CLOSED_SOCKET,
};

/*
 * Assigns the packet to the socket of a connection that the proxy has accepted. A socket
 * that is opening or closing has no mark, but then its addresses are enough.
 */
static __noinline enum assigned assign_connected(struct __sk_buff *skb, const struct packet *p)
{
	struct bpf_sock_tuple tuple = {};
	__u32 size = tuple_of(&tuple, p);
	struct bpf_sock *sk = bpf_skc_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	struct bpf_sock *full;
	enum assigned to;

	if (!sk)
		return NOT_ASSIGNED;
	full = bpf_sk_fullsock(sk);
	/*
	 * A server on this host may also listen there. A closed socket (TIME_WAIT) must also get a
	 * SYN: then it makes room for the new connection, and without that the kernel opens none.
	 */
	if (sk->state == SOCKET_LISTEN || (full && !is_proxys(full))) {
		bpf_sk_release(sk);
		return NOT_ASSIGNED;
	}
	to = sk->state == SOCKET_TIME_WAIT ? TO_CLOSED_SOCKET : TO_OPEN_SOCKET;
	return assign(skb, sk) ? to : NOT_ASSIGNED;
}

/*
 * Returns the socket that listens at a port for packets of an endpoint; 0: for those of all
 * endpoints.
 */
static __noinline struct bpf_sock *find_listener(struct __sk_buff *skb, const struct packet *p,
						 __u32 endpoint, __be16 port)
{
	bool ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	__u32 size = sizeof(((struct bpf_sock_tuple *)0)->ipv6);
	struct bpf_sock_tuple tuple = {};
	struct bpf_sock *sk;

	if (!port)
		return 0;
	if (ipv4) {
		size = sizeof(tuple.ipv4);
		tuple.ipv4.dport = port;
		if (endpoint)
			tuple.ipv4.daddr = bpf_htonl(PROXY_OWN4 | endpoint);
	} else {
		tuple.ipv6.dport = port;
		if (endpoint) {
			tuple.ipv6.daddr[0] = bpf_htonl(PROXY_OWN6);
			tuple.ipv6.daddr[3] = bpf_htonl(endpoint);
		}
	}
	if (p->protocol == PROTO_TCP)
		sk = bpf_sk_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	else
		sk = bpf_sk_lookup_udp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return 0;
	/* While the proxy is not running, any other process may use its port. */
	if ((p->protocol == PROTO_TCP && sk->state != SOCKET_LISTEN) || !is_proxys(sk)) {
		bpf_sk_release(sk);
		return 0;
	}
	return sk;
}

static __noinline bool assign_listener(struct __sk_buff *skb, const struct packet *p,
				       __u32 endpoint, __be16 port)
{
	struct bpf_sock *sk = find_listener(skb, p, endpoint, port);

	return sk && assign(skb, sk);
}

/*
 * Delivers a question of an endpoint to its proxy, or a request if flags contains TRACE_L7.
 * It returns false if the proxy is missing. Related packets, such as an ICMP error, go to
 * the host.
 */
static __noinline bool to_proxy(struct __sk_buff *skb, const struct packet *p, __u32 endpoint,
				__u32 flags)
{
	enum assigned assigned;
	__u32 zero = 0;
	struct proxy *at;

	if (slaves)
		return false;
	if (p->flags & PKT_RELATED) {
		accept_at_host(skb);
		return true;
	}
	assigned = p->protocol == PROTO_TCP ? assign_connected(skb, p) : NOT_ASSIGNED;
	if (assigned == TO_CLOSED_SOCKET && (p->flags & PKT_OPENS))
		provoke_reset(skb, p);
	if (assigned)
		return true;
	if (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP)
		return false;
	at = bpf_map_lookup_elem(&proxy, &zero);
	if (!at)
		return false;
	if (flags & TRACE_L7)
		return assign_listener(skb, p, 0, at->l7_port);
	return assign_listener(skb, p, endpoint, at->own_port) ||
	       assign_listener(skb, p, 0, at->port);
}

/*
 * Reports whether sk is connected to the sender of p, from the destination address and port
 * of p.
 */
static __always_inline bool awaits(struct bpf_sock *sk, const struct packet *p)
{
	if (sk->src_port != bpf_ntohs(p->dst_port) || sk->dst_port != p->src_port)
		return false;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4))
		return sk->src_ip4 == p->dst.w[3] && sk->dst_ip4 == p->src.w[3];
	return sk->src_ip6[0] == p->dst.w[0] && sk->src_ip6[1] == p->dst.w[1] &&
	       sk->src_ip6[2] == p->dst.w[2] && sk->src_ip6[3] == p->dst.w[3] &&
	       sk->dst_ip6[0] == p->src.w[0] && sk->dst_ip6[1] == p->src.w[1] &&
	       sk->dst_ip6[2] == p->src.w[2] && sk->dst_ip6[3] == p->src.w[3];
}

/*
 * Reports whether the host's firewall has changed the destination of p, which the proxy has sent
 * to a server: for a host port, or for a service of kube-proxy.
 */
static __noinline bool is_redirected(struct __sk_buff *skb, const struct packet *p)
{
	const struct bpf_sock *sk = skb->sk;
	__u32 differs;

	if (!sk || !sk->dst_port || (p->flags & (PKT_RELATED | PKT_NO_FLOW)))
		return false;
	if (sk->dst_port != p->dst_port)
		return true;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		differs = sk->dst_ip4 ^ p->dst.w[3];
		asm volatile("" : "+r"(differs)); /* the verifier allows only fixed offsets in sk */
		return differs;
	}
	return (sk->dst_ip6[0] ^ p->dst.w[0]) | (sk->dst_ip6[1] ^ p->dst.w[1]) |
	       (sk->dst_ip6[2] ^ p->dst.w[2]) | (sk->dst_ip6[3] ^ p->dst.w[3]);
}

/* Returns the closed TCP socket with these addresses, or NULL. It may still wait for a FIN. */
static __always_inline struct bpf_sock *closed_socket(struct __sk_buff *skb,
						      struct bpf_sock_tuple *tuple, __u32 size)
{
	struct bpf_sock *sk = bpf_skc_lookup_tcp(skb, tuple, size, BPF_F_CURRENT_NETNS, 0);

	if (sk && sk->state != SOCKET_TIME_WAIT) {
		bpf_sk_release(sk);
		return 0;
	}
	return sk;
}

/*
 * Returns the proxy's socket for the reply p, whose destination seems to be a container. closed
 * says that a closed TCP socket counts too. It has no mark, so the caller must know that no other
 * program can have had its addresses.
 */
static __always_inline struct bpf_sock *asker(struct __sk_buff *skb, const struct packet *p,
					      bool closed)
{
	struct bpf_sock_tuple tuple = {};
	__u32 size = tuple_of(&tuple, p);
	struct bpf_sock *sk;

	if (p->protocol == PROTO_TCP)
		sk = bpf_sk_lookup_tcp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	else
		sk = bpf_sk_lookup_udp(skb, &tuple, size, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return closed ? closed_socket(skb, &tuple, size) : 0;
	if (sk->state == SOCKET_LISTEN || !is_proxys(sk) || !awaits(sk, p)) {
		bpf_sk_release(sk);
		return 0;
	}
	return sk;
}

/*
 * Sends a packet that is on its way into a container back to the interface from which it
 * entered the node, so that the routing rule for its mark applies. If the node itself sent
 * it, or if it has an address of the node, it goes to the loopback, because no other
 * interface accepts such a packet. So does a packet that the programs have taken from another
 * node: it may have come in a frame of the tunnel, and then the host's route to its source does
 * not lead through that interface (rp_filter).
 */
static __noinline enum result return_to_host(struct __sk_buff *skb, const struct packet *p)
{
	__u32 ifindex;
	bool host = is_host(ipcache_peer(&p->src, p->ethertype, &ifindex));
	__u32 mark = skb->mark & MARK_MASK;
	bool taken = mark == MARK_STRAIGHT || mark == MARK_CLIENT;
	struct device none = {}, *to = &none;
	struct ethernet *eth;

	ifindex = entered_by(skb);
	if (ifindex && !host && !taken && !endpoint_find(ifindex))
		to = bpf_map_lookup_elem(&devices, &ifindex);
	else
		ifindex = LOOPBACK;
	if (!to) {
		ifindex = LOOPBACK;
		to = &none;
	}
	eth = packet_start(skb);
	if ((void *)(eth + 1) > packet_end(skb))
		return DROP_UNREACHABLE;
	__builtin_memcpy(eth->dst, to->mac, 6);
	mark_to_proxy(skb, ifindex == LOOPBACK);
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), skb->len);
	return bpf_redirect(ifindex, BPF_F_INGRESS);
}

/*
 * Delivers a packet that would enter a container to the proxy for requests. listener.c
 * finds the proxy's socket. The flow has no entry, so each packet is judged.
 */
static __noinline enum result to_l7(struct __sk_buff *skb, const struct packet *p,
				    const struct trace *t)
{
	const struct config *cfg = config_get();
	struct bpf_sock *sk;
	struct proxy *at;
	__u32 zero = 0;

	if (slaves)
		return drop(skb, p, t, REASON_PROXY_MISSING);
	if (p->flags & PKT_OPENS) {
		at = bpf_map_lookup_elem(&proxy, &zero);
		sk = at ? find_listener(skb, p, 0, at->l7_port) : 0;
		if (!sk)
			return drop(skb, p, t, REASON_PROXY_MISSING);
		bpf_sk_release(sk);
		if (cfg && cfg->new_flow_events && !t->audited)
			emit(skb, p, t, EVENT_NEW_FLOW, REASON_FORWARDED);
	}
	return return_to_host(skb, p);
}

/*
 * If p is the reply of a server to the proxy, or an ICMP error about a packet of the proxy, it
 * delivers p to the proxy. Otherwise it returns RESULT_CONTINUE. No policy applies, because the
 * proxy has sent the request. closed is for asker().
 */
__noinline enum result answer(struct __sk_buff *skb, const struct packet *p, bool closed)
{
	struct bpf_sock *sk;

	if (!p)
		return DROP_UNREACHABLE;
	if (slaves || (p->flags & PKT_NO_FLOW))
		return RESULT_CONTINUE;
	if (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP)
		return RESULT_CONTINUE;
	sk = asker(skb, p, closed);
	if (!sk)
		return RESULT_CONTINUE;
	if (p->direction == DIR_EGRESS) {
		if (p->flags & PKT_RELATED) { /* the host finds the socket by the quoted packet */
			bpf_sk_release(sk);
			accept_at_host(skb);
		} else if (!assign(skb, sk)) {
			return drop_early(skb, p, 0, REASON_PROXY_MISSING);
		}
		count(COUNTER_INDEX(REASON_FORWARDED, DIR_EGRESS), skb->len);
		return TC_ACT_OK;
	}
	bpf_sk_release(sk);
	return return_to_host(skb, p);
}
