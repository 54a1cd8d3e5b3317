//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Services at the socket. If a process connects to a service, its socket is connected to a
 * backend, but the process sees the address of the service. So no packet must be
 * translated. The programs are attached to a cgroup. They also handle IPv4 addresses in the
 * form ::ffff:a.b.c.d.
 */
#include "socket/refused.h"
#include "peer/sender.h"
#include "nat/service.h"

/*
 * What each connected UDP socket was connected to, by its cookie. sock_diag gives the agent the
 * rows of `sockets` only for TCP. A row that is not `used` stands for a direct connection. A row is
 * removed with its socket.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1 << 16);
	__type(key, __u64);
	__type(value, struct translation);
} udp_peers SEC(".maps");

/* The cookies of the network namespaces whose packets pass from_container. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1 << 14);
	__type(key, __u64);
	__type(value, __u8);
} hooked SEC(".maps");

#define ECONNREFUSED 111
#define EHOSTUNREACH 113

const volatile __u8 can_explain = 0; /* the kernel supports bpf_set_retval */

/* The agent's socket that leaves a service to kube-proxy. internal/kit/apiroute sets it. */
#define MARK_UNTRANSLATED (MARK_PROBE | 1)

#define PROCEED 1
#define REFUSE 0

/* An address that a process has given, or that is returned to it. */
struct peer {
	union addr addr;
	__be16 port;
	__u8 protocol;
};

static __always_inline struct peer peer4(const struct bpf_sock_addr *ctx)
{
	struct peer p = { .port = ctx->user_port, .protocol = ctx->protocol };

	p.addr.w[2] = V4_MAPPED;
	p.addr.w[3] = ctx->user_ip4;
	return p;
}

static __always_inline struct peer peer6(const struct bpf_sock_addr *ctx)
{
	struct peer p = { .port = ctx->user_port, .protocol = ctx->protocol };

	p.addr.w[0] = ctx->user_ip6[0];
	p.addr.w[1] = ctx->user_ip6[1];
	p.addr.w[2] = ctx->user_ip6[2];
	p.addr.w[3] = ctx->user_ip6[3];
	return p;
}

static __always_inline void set_peer4(struct bpf_sock_addr *ctx, const struct peer *p)
{
	ctx->user_ip4 = p->addr.w[3];
	ctx->user_port = p->port;
}

static __always_inline void set_peer6(struct bpf_sock_addr *ctx, const struct peer *p)
{
	ctx->user_ip6[0] = p->addr.w[0];
	ctx->user_ip6[1] = p->addr.w[1];
	ctx->user_ip6[2] = p->addr.w[2];
	ctx->user_ip6[3] = p->addr.w[3];
	ctx->user_port = p->port;
}

static __always_inline bool same(const union addr *a, __be16 port, const __u8 *other,
				 __be16 other_port)
{
	return port == other_port && addr_equal(a, (const union addr *)other);
}

/* Returns the socket's translation for a service, or NULL. */
static __always_inline struct translation *by_service(struct socket_value *v, const struct peer *p)
{
	for (int i = 0; i < SOCKET_TRANSLATIONS; i++) {
		struct translation *t = &v->translation[i];

		if (t->used && same(&p->addr, p->port, t->service, t->service_port))
			return t;
	}
	return 0;
}

/*
 * Returns the translation with this backend that was used last, because two services can
 * have the same backend.
 */
static __always_inline struct translation *by_backend(struct socket_value *v, const struct peer *p)
{
	struct translation *last = 0;

	for (int i = 0; i < SOCKET_TRANSLATIONS; i++) {
		struct translation *t = &v->translation[i];

		if (t->used && same(&p->addr, p->port, t->backend, t->backend_port) &&
		    (!last || t->used > last->used))
			last = t;
	}
	return last;
}

static __always_inline struct translation *oldest(struct socket_value *v)
{
	struct translation *old = &v->translation[0];

	for (int i = 1; i < SOCKET_TRANSLATIONS; i++) {
		if (v->translation[i].used < old->used)
			old = &v->translation[i];
	}
	return old;
}

/*
 * Remembers that the socket uses a backend for a service. Without memory, it still works,
 * but the process sees the backend.
 */
static __always_inline void remember(struct bpf_sock *sk, const struct peer *service,
				     const struct slot_value *backend)
{
	struct socket_value *v = bpf_sk_storage_get(&sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	struct translation *t;

	if (!v)
		return;
	t = by_service(v, service);
	if (!t)
		t = oldest(v);
	__builtin_memcpy(t->service, service->addr.b, 16);
	t->service_port = service->port;
	__builtin_memcpy(t->backend, backend->addr, 16);
	t->backend_port = backend->port;
	v->foreign = is_stranger(backend->addr);
	t->used = ++v->serial;
}

/*
 * Returns the backend that an unconnected socket already uses for a service, if it can be
 * used further.
 */
static __always_inline bool recall(struct socket_value *v, const struct frontend_value *f,
				   struct peer *p)
{
	struct translation *t = by_service(v, p);

	if (!t || !keeps_datagrams(f->set,
				   backend_find(f->set, t->backend, t->backend_port, p->protocol)))
		return false;
	__builtin_memcpy(p->addr.b, t->backend, 16);
	p->port = t->backend_port;
	t->used = ++v->serial;
	return true;
}

/* Removes a translation, because the socket now uses p itself and not a service. */
static __always_inline void forget(struct socket_value *v, const struct peer *p)
{
	struct translation *t = v ? by_backend(v, p) : 0;

	if (t)
		t->used = 0;
}

/* Records that a socket connects to p, which is a service or not. */
static __noinline void note_peer(struct bpf_sock_addr *ctx, const struct peer *p, bool service)
{
	struct translation t = { .service_port = p->port, .used = service };
	__u64 cookie;

	if (p->protocol != PROTO_UDP)
		return;
	cookie = bpf_get_socket_cookie(ctx);
	__builtin_memcpy(t.service, p->addr.b, 16);
	bpf_map_update_elem(&udp_peers, &cookie, &t, BPF_ANY);
}

static __always_inline int refuse(const struct frontend_value *f)
{
	if (can_explain)
		bpf_set_retval(f->flags & FRONTEND_ELSEWHERE ? -EHOSTUNREACH : -ECONNREFUSED);
	return REFUSE;
}

static __always_inline bool is_loopback(const union addr *a)
{
	if (is_mapped(a))
		return a->b[12] == 127;
	return !a->d[0] && a->d[1] == 1ULL << 56;
}

/* Puts the probe's own socket in the place of a backend, so that no container gets the probe. */
static __always_inline void answer_itself(const struct bpf_sock *sk, struct slot_value *backend)
{
	union addr *a = (union addr *)backend->addr;

	if (is_mapped(a))
		a->w[3] = bpf_htonl(0x7f000001);
	else
		*a = (union addr){ .d[1] = 1ULL << 56 };
	backend->port = bpf_htons(sk->src_port);
}

/* Reports whether client.h translates the datagrams of a socket that stays connected to p. */
static __always_inline bool can_leave_to_packets(const struct service_config *cfg,
						 const struct peer *p, __u64 netns)
{
	return p->protocol == PROTO_UDP && netns != cfg->netns && (cfg->flags & SERVICES_PACKETS);
}

/* Reports whether client.h sees the packets of a network namespace. */
static __always_inline bool is_hooked(const struct service_config *cfg, __u64 netns)
{
	return (cfg->flags & SERVICES_PACKETS) && bpf_map_lookup_elem(&hooked, &netns);
}

/*
 * Reports whether client.h serves a socket better. A connected UDP socket must follow its service
 * to another backend. And a socket with a port of its own may use one backend at several addresses.
 */
static __always_inline bool needs_packets(const struct service_config *cfg,
					  const struct bpf_sock *sk, const struct peer *p,
					  __u64 netns)
{
	return (p->protocol == PROTO_UDP || sk->src_port) && is_hooked(cfg, netns);
}

/*
 * Replaces a service in p with a backend. *changed says whether p was a service. It returns
 * the return value for the program.
 */
static __noinline int translate(struct bpf_sock_addr *ctx, struct peer *p, bool connects,
				bool *changed)
{
	const struct service_config *cfg = service_config_get();
	struct frontend_key key = { .port = p->port, .protocol = p->protocol };
	const struct frontend_value *f;
	struct slot_value backend __attribute__((aligned(8))) = {};
	struct socket_value *v;
	struct bpf_sock *sk = ctx->sk;
	union addr client;
	__u64 netns;

	if (!cfg || !(cfg->flags & SERVICES_SOCKETS) || !sk)
		return PROCEED;
	netns = bpf_get_netns_cookie(ctx);
	if ((cfg->flags & SERVICES_HOST_SOCKETS) && netns != cfg->netns)
		return PROCEED;
	if (netns == cfg->netns && sk->mark == MARK_UNTRANSLATED)
		return PROCEED;
	__builtin_memcpy(key.addr, p->addr.b, 16);
	/* Through another node's port, this node would get the address and the rights of that one.
	 */
	f = frontend_find(&key, cfg,
			  netns == cfg->netns && is_node_port(cfg, p->port) &&
				  (is_loopback(&p->addr) || is_other_node(&p->addr)));
	v = bpf_sk_storage_get(&sockets, sk, 0, 0);
	/* Only the node's own loopback has host ports. */
	if (!f ||
	    (netns != cfg->netns && (is_loopback(&p->addr) || needs_packets(cfg, sk, p, netns)))) {
		if (connects)
			note_peer(ctx, p, false);
		forget(v, p);
		return PROCEED;
	}
	/* A host port leads to one pod, which gets replaced. Only packets can follow that. */
	if (connects && (f->flags & FRONTEND_HOST_PORT) && can_leave_to_packets(cfg, p, netns)) {
		note_peer(ctx, p, false);
		return PROCEED;
	}
	*changed = true;
	if (!connects && v && recall(v, f, p))
		return PROCEED;
	client = client_of_netns(netns);
	if (netns == cfg->netns && sk->mark == MARK_PROBE) {
		if (!draw(f->set, &backend))
			return refuse(f);
		answer_itself(sk, &backend);
	} else if (!choose(f, p->protocol, &client, &backend)) {
		if (!connects || (f->flags & FRONTEND_ELSEWHERE))
			return refuse(f);
		if (!can_leave_to_packets(cfg, p, netns) && !is_hooked(cfg, netns))
			return refuse(f);
		/* client.h refuses and records it. Datagrams go on once there is a backend. */
		note_peer(ctx, p, false);
		return PROCEED;
	}
	if (connects)
		note_peer(ctx, p, true);
	remember(sk, p, &backend);
	__builtin_memcpy(p->addr.b, backend.addr, 16);
	p->port = backend.port;
	return PROCEED;
}

/* Replaces a backend in p with its service. It returns false if p is not a backend. */
static __noinline bool name_service(struct bpf_sock_addr *ctx, struct peer *p)
{
	struct socket_value *v = ctx->sk ? bpf_sk_storage_get(&sockets, ctx->sk, 0, 0) : 0;
	struct translation *t = v ? by_backend(v, p) : 0;

	if (!t)
		return false;
	__builtin_memcpy(p->addr.b, t->service, 16);
	p->port = t->service_port;
	return true;
}

#define TO_SERVICE(family, connects)                                                               \
	struct peer p = peer##family(ctx);                                                         \
	bool changed = false;                                                                      \
	int verdict = translate(ctx, &p, connects, &changed);                                      \
                                                                                                   \
	if (verdict == REFUSE)                                                                     \
		report_refused(ctx, &p.addr, p.port);                                              \
	else if (changed)                                                                          \
		set_peer##family(ctx, &p);                                                         \
	return verdict

#define FROM_SERVICE(family)                                                                       \
	struct peer p = peer##family(ctx);                                                         \
                                                                                                   \
	if (name_service(ctx, &p))                                                                 \
		set_peer##family(ctx, &p);                                                         \
	return PROCEED

SEC("cgroup/connect4") int service_connect4(struct bpf_sock_addr *ctx)
{
	TO_SERVICE(4, true);
}

SEC("cgroup/connect6") int service_connect6(struct bpf_sock_addr *ctx)
{
	TO_SERVICE(6, true);
}

SEC("cgroup/sendmsg4") int service_sendmsg4(struct bpf_sock_addr *ctx)
{
	TO_SERVICE(4, false);
}

SEC("cgroup/sendmsg6") int service_sendmsg6(struct bpf_sock_addr *ctx)
{
	TO_SERVICE(6, false);
}

SEC("cgroup/recvmsg4") int service_recvmsg4(struct bpf_sock_addr *ctx)
{
	FROM_SERVICE(4);
}

SEC("cgroup/recvmsg6") int service_recvmsg6(struct bpf_sock_addr *ctx)
{
	FROM_SERVICE(6);
}

SEC("cgroup/getpeername4") int service_getpeername4(struct bpf_sock_addr *ctx)
{
	FROM_SERVICE(4);
}

SEC("cgroup/getpeername6") int service_getpeername6(struct bpf_sock_addr *ctx)
{
	FROM_SERVICE(6);
}

SEC("cgroup/sock_release") int service_release(struct bpf_sock *sk)
{
	__u64 cookie;

	if (sk->protocol == PROTO_UDP) {
		cookie = bpf_get_socket_cookie(sk);
		bpf_map_delete_elem(&udp_peers, &cookie);
	}
	return PROCEED;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
