//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Reports the connections of containers that the node's own nftables or iptables drop. No other
 * program sees that, so they would look like connections that a server has not answered. The
 * program runs at the tracepoint kfree_skb, for each packet that the kernel drops, and only reads.
 */
#include "kernel/skb_fields.h"
#include "report/event.h"

#define FRAGMENT_OFFSET 0x1fff
#define FLAG_SYN 0x02
#define FLAG_ACK 0x10

/* The inode of the node's network namespace. */
const volatile __u32 own_netns = 0;

/* The arguments of the tracepoint. */
struct dropped {
	__u64 skb;
	__u64 location;
	__u64 reason;
};

/* The packet of a drop. */
struct headers {
	union addr src;
	union addr dst;
	struct tcp ports; /* of UDP, only the ports are valid */
	__be16 ethertype;
	__u8 protocol;
};

static __always_inline bool is_on_node(__u64 skb)
{
	struct net_device *device = KERNEL_FIELD(sk_buff, skb, dev);
	struct net *netns = KERNEL_FIELD(net_device, device, nd_net.net);

	return KERNEL_FIELD(net, netns, ns.inum) == own_netns;
}

/* Reads the IP header at an address. It returns its length, or 0 if no ports follow it. */
static __always_inline __u32 read_ip(struct headers *h, const __u8 *at)
{
	struct ipv4 ip4;
	struct ipv6 ip6;

	if (h->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		if (bpf_probe_read_kernel(&ip4, sizeof(ip4), at) ||
		    ip4.fragment & bpf_htons(FRAGMENT_OFFSET))
			return 0;
		h->protocol = ip4.protocol;
		h->src.w[2] = h->dst.w[2] = V4_MAPPED;
		h->src.w[3] = ip4.src;
		h->dst.w[3] = ip4.dst;
		return (ip4.version_ihl & 0xf) * 4;
	}
	if (h->ethertype != bpf_htons(ETHERTYPE_IPV6) ||
	    bpf_probe_read_kernel(&ip6, sizeof(ip6), at))
		return 0;
	h->protocol = ip6.next;
	__builtin_memcpy(h->src.b, ip6.src, 16);
	__builtin_memcpy(h->dst.b, ip6.dst, 16);
	return IPV6_LEN;
}

/* Reads a datagram, or a segment of a handshake. It returns false for other packets. */
static __always_inline bool read_headers(struct headers *h, __u64 skb)
{
	const __u8 *head = KERNEL_FIELD(sk_buff, skb, head);
	__u32 offset = KERNEL_FIELD(sk_buff, skb, network_header);
	__u32 length, needed;

	h->ethertype = KERNEL_FIELD(sk_buff, skb, protocol);
	length = read_ip(h, head + offset);
	offset += length;
	needed = h->protocol == PROTO_TCP ? sizeof(struct tcp) : sizeof(struct ports);
	if (!length || offset + needed > KERNEL_FIELD(sk_buff, skb, tail) ||
	    bpf_probe_read_kernel(&h->ports, sizeof(h->ports), head + offset))
		return false;
	return h->protocol == PROTO_UDP || (h->protocol == PROTO_TCP && h->ports.flags & FLAG_SYN);
}

/* Makes the client the source, if the packet is the server's SYN. */
static __always_inline void turn_to_server(struct headers *h)
{
	union addr server = h->src;
	__be16 port = h->ports.ports.src;

	if (h->protocol != PROTO_TCP || !(h->ports.flags & FLAG_ACK))
		return;
	h->src = h->dst;
	h->dst = server;
	h->ports.ports.src = h->ports.ports.dst;
	h->ports.ports.dst = port;
}

/* Reports a drop if one of its ends is a container of this node. */
static __always_inline void report_filtered(const struct headers *h, __u32 length)
{
	__u32 client, server, ifindex;
	__u64 src_peer = ipcache_peer(&h->src, h->ethertype, &client);
	__u64 dst_peer = ipcache_peer(&h->dst, h->ethertype, &server);
	__u32 direction = client ? DIR_EGRESS : DIR_INGRESS;
	const struct endpoint_value *endpoint;
	struct report *r;

	ifindex = client ? client : server;
	endpoint = endpoint_find(ifindex);
	if (!endpoint)
		return;
	r = reserve_drop(HOLDER_ID(ifindex, direction), length, REASON_NODE_FIREWALL);
	if (!r)
		return;
	addr_copy(r->event.src, &h->src);
	addr_copy(r->event.dst, &h->dst);
	r->event.src_port = h->ports.ports.src;
	r->event.dst_port = h->ports.ports.dst;
	r->event.src_peer = src_peer;
	r->event.dst_peer = dst_peer;
	r->event.endpoint = endpoint->id;
	r->event.ifindex = ifindex;
	r->event.direction = direction;
	r->event.protocol = h->protocol;
	r->event.ethertype = h->ethertype;
	r->event.dscp = h->protocol == PROTO_TCP ? EVENT_OPENS : 0;
	bpf_ringbuf_submit(r, 0);
}

SEC("raw_tp/kfree_skb") int on_drop(const struct dropped *d)
{
	struct headers h = {};
	__u64 skb = d->skb;

	if ((__u32)d->reason != NETFILTER_DROP || !is_on_node(skb) || !read_headers(&h, skb))
		return 0;
	turn_to_server(&h);
	report_filtered(&h, KERNEL_FIELD(sk_buff, skb, len));
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
