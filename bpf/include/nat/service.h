/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Chooses the backend for a new connection to a service. */
#pragma once

#include "maps/maps_service.h"
#include "packet/packet.h"

/*
 * Returns the client for affinity: the network namespace of its socket. Packets have an
 * address instead.
 */
static __always_inline union addr client_of_netns(__u64 cookie)
{
	union addr client = { .b = { CLIENT_NETNS } };

	client.d[1] = cookie;
	return client;
}

static __always_inline const struct service_config *service_config_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&service_config, &zero);
}

/* Reports whether the programs translate the packets of other machines. cfg may be NULL. */
static __always_inline bool serves_outside(const struct service_config *cfg)
{
	return cfg && cfg->flags && !(cfg->flags & SERVICES_BESIDE);
}

/* Reports whether the packets of clients outside must pass the host's network stack. */
static __always_inline bool host_filters(void)
{
	const struct service_config *cfg = service_config_get();

	return cfg && (cfg->flags & SERVICES_FILTERED);
}

/* Changes key to the frontend for every address of the node. */
static __always_inline void frontend_anywhere(struct frontend_key *key)
{
	union addr *a = (union addr *)key->addr;

	if (is_mapped(a))
		a->w[3] = 0;
	else
		a->d[0] = a->d[1] = 0;
}

static __always_inline bool is_node_port(const struct service_config *cfg, __be16 port)
{
	return bpf_ntohs(port) >= cfg->node_port_min && bpf_ntohs(port) <= cfg->node_port_max;
}

/*
 * Returns the frontend for an address and port, or NULL. own says that the address belongs
 * to this node, whatever the map contains. It may change key.
 */
static __always_inline const struct frontend_value *
frontend_find(struct frontend_key *key, const struct service_config *cfg, bool own)
{
	const struct frontend_value *f = bpf_map_lookup_elem(&frontends, key);

	if (f || !is_node_port(cfg, key->port))
		return f;
	if (!own && !bpf_map_lookup_elem(&node_addresses, key->addr))
		return 0;
	frontend_anywhere(key);
	return bpf_map_lookup_elem(&frontends, key);
}

/*
 * Returns the row of a backend, or NULL if it was removed. Connections to the backend may
 * continue as long as it has a row.
 */
static __always_inline const struct backend_value *backend_find(__u64 set, const __u8 *addr,
								__be16 port, __u8 protocol)
{
	struct backend_key key = { .set = set, .port = port, .protocol = protocol };

	__builtin_memcpy(key.addr, addr, 16);
	return bpf_map_lookup_elem(&backends, &key);
}

/*
 * Reports whether a UDP conversation keeps its backend. As with kube-proxy, it leaves one that does
 * not serve as soon as another one does.
 */
static __always_inline bool keeps_datagrams(__u64 set, const struct backend_value *b)
{
	const struct set_value *s;

	if (!b || b->tier < TIER_SILENT)
		return b;
	s = bpf_map_lookup_elem(&sets, &set);
	return !s || b->tier <= s->tier;
}

#define DRAW_TRIES 8 /* because a set can change while it is read */

/* Chooses one of the backends of a set at random. It returns false if there is none. */
__noinline bool draw(__u64 set, struct slot_value *backend)
{
	struct slot_key key = { .set = set };
	const struct slot_value *slot;
	const struct set_value *s;
	bool drawn = false;

	if (!backend)
		return false;
	for (int i = 0; i < DRAW_TRIES && !drawn; i++) {
		s = bpf_map_lookup_elem(&sets, &set);
		if (!s || !s->count)
			break;
		key.index = (__u64)bpf_get_prandom_u32() * s->count >> 32;
		slot = bpf_map_lookup_elem(&slots, &key);
		if (!slot)
			continue;
		*backend = *slot;
		/* The memory of a removed row can immediately be used for another one. */
		drawn = bpf_map_lookup_elem(&slots, &key) == slot;
	}
	return drawn;
}

static __always_inline __u32 seconds(void)
{
	return bpf_ktime_get_coarse_ns() / 1000000000;
}

/* Returns the client's previous backend, if it can be used again. */
static __always_inline bool reuse_backend(const struct frontend_value *f, __u8 protocol,
					  struct affinity_value *had, struct slot_value *backend)
{
	const struct backend_value *b;
	const struct set_value *s;
	__u64 set = f->set;

	if (seconds() - had->used > f->affinity_seconds)
		return false;
	s = bpf_map_lookup_elem(&sets, &set);
	b = backend_find(set, had->addr, had->port, protocol);
	if (!s || !b || b->tier > s->tier)
		return false;
	__builtin_memcpy(backend->addr, had->addr, 16);
	backend->port = had->port;
	backend->flags = b->flags;
	had->used = seconds();
	return true;
}

/*
 * Chooses the backend for a new connection of a client. It returns false if the frontend
 * has none. backend is the one to use if affinity does not decide; port 0: any.
 */
static __noinline bool choose(const struct frontend_value *f, __u8 protocol,
			      const union addr *client, struct slot_value *backend)
{
	struct affinity_value now = {}, *had;
	struct affinity_key key = { .set = f->set };

	if (!f->affinity_seconds)
		return backend->port || draw(f->set, backend);
	__builtin_memcpy(key.client, client->b, 16);
	had = bpf_map_lookup_elem(&affinity, &key);
	if (had && reuse_backend(f, protocol, had, backend))
		return true;
	if (!backend->port && !draw(f->set, backend))
		return false;
	__builtin_memcpy(now.addr, backend->addr, 16);
	now.port = backend->port;
	now.used = seconds();
	bpf_map_update_elem(&affinity, &key, &now, BPF_ANY);
	return true;
}
