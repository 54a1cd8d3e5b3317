/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Finds the service that the client of a packet has dialled, before it got a backend (ADR 169). */
#pragma once

#include "maps/abi_socket.h"
#include "track/conntrack.h"

/*
 * The services that each socket uses. socket.c writes it. A row is removed with its socket, and
 * never evicted.
 */
struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __s32);
	__type(value, struct socket_value);
} sockets SEC(".maps");

/* Reports whether ct has the service that its client has dialled. ct may be NULL. */
static __always_inline bool ct_has_dialled(const struct ct_value *ct)
{
	return ct && (ct->flags & (CT_SERVICE | CT_SERVED)) && ct->set &&
	       !ct_expired(ct, now_seconds());
}

static __always_inline void dialled_by_record(struct dialled *d, const struct ct_value *ct)
{
	addr_copy(d->addr, ct->service);
	d->port = ct->service_port;
}

/*
 * Fills d if the socket that has sent p has got p's destination for a service. Only the socket's
 * last translation counts, because two services can have the same backend.
 */
static __always_inline void dialled_by_socket(struct dialled *d, struct __sk_buff *skb,
					      const struct packet *p)
{
	struct bpf_sock *sk = skb->sk;
	const struct socket_value *v = sk ? bpf_sk_storage_get(&sockets, sk, 0, 0) : 0;

	if (!v)
		return;
	for (int i = 0; i < SOCKET_TRANSLATIONS; i++) {
		const struct translation *t = &v->translation[i];

		if (!t->used || t->used != v->serial)
			continue;
		if (t->backend_port != p->dst_port ||
		    !addr_equal(&p->dst, (const union addr *)t->backend))
			return;
		addr_copy(d->addr, t->service);
		d->port = t->service_port;
		return;
	}
}

/* Fills d for p, whose record is ct. It is zero unless p goes to a backend. ct may be NULL. */
static __always_inline void find_dialled(struct dialled *d, struct __sk_buff *skb,
					 const struct packet *p, const struct ct_value *ct)
{
	*d = (struct dialled){};
	if (p->flags & PKT_RELATED)
		return;
	if (!ct_has_dialled(ct))
		dialled_by_socket(d, skb, p);
	else if (ct_src_side(p) == !!(ct->flags & CT_CLIENT))
		dialled_by_record(d, ct);
}
