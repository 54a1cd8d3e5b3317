/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The traffic that no policy for the node can close. isAlwaysOpen in verdict/host.go gives the
 * same answers.
 */
#pragma once

#include "maps/abi_overlay.h"
#include "peer/sender.h"

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct kept_open);
} kept_open SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct host_firewall);
} host_firewall SEC(".maps");

#define DHCP_SERVER 67
#define DHCP_CLIENT 68
#define DHCPV6_CLIENT 546
#define DHCPV6_SERVER 547

static __always_inline struct kept_open kept_open_get(void)
{
	__u32 zero = 0;
	const struct kept_open *open = bpf_map_lookup_elem(&kept_open, &zero);

	return open ? *open : (struct kept_open){};
}

static __always_inline struct host_firewall host_firewall_get(void)
{
	__u32 zero = 0;
	const struct host_firewall *f = bpf_map_lookup_elem(&host_firewall, &zero);

	return f ? *f : (struct host_firewall){};
}

/* Reports whether a policy selects the node, and its row has ENDPOINT_STRICT. */
static __always_inline bool host_is_strict(void)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);

	return host && (host->flags & ENDPOINT_STRICT);
}

static __always_inline bool is_cluster_port(const struct packet *p, __be16 port)
{
	return p->protocol == PROTO_TCP && port && port == kept_open_get().cluster;
}

/*
 * Reports whether an address belongs to another node, of this cluster or of a connected one.
 * Global, so verified only once.
 */
__noinline int is_known_node(const union addr *a)
{
	const struct tunnel *t;

	if (!a)
		return false;
	t = tunnel_find(a);
	return t && t->flags == TUNNEL_NODE ? true : is_other_node(a);
}

/* Reports whether the other side of p, which goes to the cluster port or the tunnel, may use it. */
static __always_inline bool may_use_port(const struct __sk_buff *skb, const struct packet *p,
					 bool in)
{
	__u32 mark = skb->mark & MARK_MASK;

	if (!in)
		return is_known_node(&p->dst);
	if (p->protocol == PROTO_TCP && host_firewall_get().admits_anybody)
		return true;
	return mark != MARK_NAMED && mark != MARK_CLIENT && is_known_node(&p->src);
}

/* Reports whether a datagram to this port is DHCP that passes. */
static __always_inline bool is_open_dhcp(__u16 port, bool in, bool strict)
{
	if (port == DHCP_CLIENT || port == DHCPV6_CLIENT)
		return in || !strict;
	if (port == DHCP_SERVER || port == DHCPV6_SERVER)
		return !in || !strict;
	return false;
}

/*
 * Reports whether no policy can close the connection of p, which goes between the node and another
 * machine. Global, so verified only once.
 */
__noinline int is_always_open(struct __sk_buff *skb, const struct packet *p,
			      enum direction direction)
{
	bool in = direction == DIR_INGRESS, strict = host_is_strict();

	if (!p)
		return false;
	if (p->protocol == PROTO_IGMP)
		return true;
	/* Without MLD, switches do not forward neighbour discovery. */
	if (p->protocol == PROTO_ICMPV6)
		return (p->icmp_type >= ICMPV6_MLD_QUERY && p->icmp_type <= ICMPV6_MLD_DONE) ||
		       p->icmp_type == ICMPV6_MLD2_REPORT;
	if (p->protocol == PROTO_ESP) {
		const struct tunnel *t = tunnel_find(in ? &p->src : &p->dst);

		return t && (t->flags & TUNNEL_NODE) && framing_get().encrypted;
	}
	if (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP)
		return false;
	if (!p->dst_port)
		return in; /* refusing_host(): nobody can listen there */
	if (p->protocol == PROTO_UDP && is_open_dhcp(bpf_ntohs(p->dst_port), in, strict))
		return true;
	if (strict && !in && (skb->mark & MARK_SOCKET_MASK) == MARK_CLUSTER)
		return true;
	if (!is_cluster_port(p, p->dst_port) &&
	    !(p->protocol == PROTO_UDP && p->dst_port == kept_open_get().tunnel))
		return false;
	return !strict || may_use_port(skb, p, in);
}
