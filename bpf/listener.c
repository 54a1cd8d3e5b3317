//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Selects the socket for connections to containers' addresses that the host's network stack
 * must accept: that of the proxy for requests. The programs at a container mark these
 * packets, and a routing rule sends them to the host (to_l7() in proxy.h). The host accepts
 * no other packets for a container's address. The program belongs to the proxy's process,
 * and is removed with it.
 */
#include "maps/abi_origin.h"
#include "packet/packet.h"

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 524288);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_key);
	__type(value, struct ipcache_value);
} ipcache SEC(".maps");

#define AF_INET 2
#define AF_INET6 10
#define SK_PASS 1

/* The listening sockets of the proxy, for each enum way: IPv4 and IPv6. */
struct {
	__uint(type, BPF_MAP_TYPE_SOCKMAP);
	__uint(max_entries, 2 * WAY_MAX);
	__type(key, __u32);
	__type(value, __u64);
} listeners SEC(".maps");

/* Returns the way by which the connection to an address came. */
static __always_inline __u32 way_of(const volatile struct bpf_sk_lookup *ctx, const __u8 *to)
{
	struct origin_key key __attribute__((aligned(4))) = { .protocol = PROTO_TCP };
	__u32 last = ctx->remote_ip4;
	__be32 *from = (__be32 *)key.src;
	const struct origin_value *v;

	asm volatile("" : "+r"(last)); /* see find_proxy() */
	from[2] = V4_MAPPED;
	if (ctx->family == AF_INET6) {
		from[0] = ctx->remote_ip6[0];
		from[1] = ctx->remote_ip6[1];
		from[2] = ctx->remote_ip6[2];
		last = ctx->remote_ip6[3];
	}
	from[3] = last;
	__builtin_memcpy(key.dst, to, 16);
	key.src_port = ctx->remote_port;
	key.dst_port = bpf_htons(ctx->local_port);
	v = bpf_map_lookup_elem(&origins, &key);
	return v ? v->way : WAY_ROUTED;
}

SEC("sk_lookup") int find_proxy(struct bpf_sk_lookup *ctx)
{
	__u32 last = ctx->local_ip4;
	struct ipcache_key to = {};
	struct ipcache_value *v;
	__u32 family = ctx->family == AF_INET6, slot;
	struct bpf_sock *sk;
	__be32 *addr = (__be32 *)to.addr;

	if (ctx->protocol != PROTO_TCP)
		return SK_PASS;
	/* Otherwise clang computes an address in ctx, which the verifier rejects. */
	asm volatile("" : "+r"(last));
	if (family) {
		addr[0] = ctx->local_ip6[0];
		addr[1] = ctx->local_ip6[1];
		addr[2] = ctx->local_ip6[2];
		last = ctx->local_ip6[3];
	} else {
		addr[2] = V4_MAPPED;
	}
	addr[3] = last;
	v = bpf_map_lookup_elem(&ipcache, &to);
	if (!v || !v->ifindex)
		return SK_PASS;
	slot = 2 * way_of(ctx, to.addr) + family;
	sk = bpf_map_lookup_elem(&listeners, &slot);
	if (!sk)
		return SK_PASS;
	bpf_sk_assign((void *)ctx, sk, 0);
	bpf_sk_release(sk);
	return SK_PASS;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
