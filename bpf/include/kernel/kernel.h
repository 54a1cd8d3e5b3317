/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The part of the kernel's BPF interface that these programs use: types, constants, helpers
 * and structs that the kernel passes to a program. They include no other files, so the
 * objects are the same on every machine. These numbers and layouts never change in the
 * kernel. TestKernelInterface compares them with the BTF of the running kernel. If a
 * program needs another helper, constant or field, add it here.
 */
#pragma once

typedef unsigned char __u8;
typedef unsigned short __u16;
typedef unsigned int __u32;
typedef unsigned long long __u64;
typedef int __s32;
typedef long long __s64;

/* In network byte order. */
typedef __u16 __be16;
typedef __u32 __be32;

typedef __u16 __sum16; /* a folded checksum */

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the layouts assume little endian");

#define bpf_htons(x) __builtin_bswap16(x)
#define bpf_ntohs(x) __builtin_bswap16(x)
#define bpf_htonl(x) __builtin_bswap32(x)
#define bpf_ntohl(x) __builtin_bswap32(x)
#define bpf_be64_to_cpu(x) __builtin_bswap64(x)

#define __always_inline inline __attribute__((always_inline))
/* Some programs do not use all functions of a header. */
#define __noinline __attribute__((noinline, unused))

/*
 * A map is a struct in the section ".maps". The loader reads its parameters from the types
 * of the members: a number is the length of an array, and the type of a key or value is
 * that to which a pointer points.
 */
#define SEC(name) __attribute__((section(name), used))
#define __uint(parameter, number) int(*parameter)[number]
#define __type(parameter, c_type) c_type *parameter

enum bpf_map_type {
	BPF_MAP_TYPE_HASH = 1,
	BPF_MAP_TYPE_ARRAY = 2,
	BPF_MAP_TYPE_SOCKMAP = 15,
	BPF_MAP_TYPE_PERCPU_ARRAY = 6,
	BPF_MAP_TYPE_LRU_HASH = 9,
	BPF_MAP_TYPE_LPM_TRIE = 11,
	BPF_MAP_TYPE_SOCKHASH = 18,
	BPF_MAP_TYPE_SK_STORAGE = 24,
	BPF_MAP_TYPE_RINGBUF = 27,
};

/* Flags of a map. */
#define BPF_F_NO_PREALLOC (1U << 0)
#define BPF_F_CLONE (1U << 9) /* an accepted socket gets the storage of its listener */
#define BPF_F_MMAPABLE (1U << 10)

/* Flags of bpf_map_update_elem. */
#define BPF_ANY 0
#define BPF_NOEXIST 1

#define AF_INET 2 /* of a struct bpf_fib_lookup */
#define AF_INET6 10

/* Results of bpf_ringbuf_query: how many bytes were ever read and written. */
#define BPF_RB_CONS_POS 2
#define BPF_RB_PROD_POS 3
#define BPF_RINGBUF_HDR_SZ 8 /* size of the header before each record */

#define BPF_SK_STORAGE_GET_F_CREATE (1ULL << 0)

#define BPF_F_RECOMPUTE_CSUM (1ULL << 0) /* for bpf_skb_store_bytes */
#define BPF_F_PSEUDO_HDR (1ULL << 4)	 /* for bpf_l4_csum_replace; lower bits: the size */
#define BPF_F_MARK_MANGLED_0 (1ULL << 5) /* the same: 0 means that there is no checksum */
#define BPF_F_INGRESS (1ULL << 0)	 /* for bpf_redirect and bpf_clone_redirect */
#define BPF_F_TUNINFO_IPV6 (1ULL << 0)	 /* for bpf_skb_get_tunnel_key and bpf_skb_set_tunnel_key */
#define BPF_F_ZERO_CSUM_TX (1ULL << 1)	 /* for bpf_skb_set_tunnel_key: no outer checksum */
/* For bpf_skb_adjust_room, which adds or removes room after the MAC header. */
#define BPF_ADJ_ROOM_NET 0
#define BPF_ADJ_ROOM_MAC 1
#define BPF_F_ADJ_ROOM_FIXED_GSO (1ULL << 0)
#define BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 (1ULL << 1)
#define BPF_F_ADJ_ROOM_ENCAP_L4_UDP (1ULL << 4)
#define BPF_F_ADJ_ROOM_NO_CSUM_RESET (1ULL << 5)
#define BPF_F_ADJ_ROOM_ENCAP_L2_ETH (1ULL << 6)
#define ADJ_ROOM_DECAP_L3_IPV6 (1ULL << 8) /* since Linux 6.4 */
#define ADJ_ROOM_DECAP_L4_UDP (1ULL << 10) /* Linux 7.3 has it; those without refuse it */
#define ADJ_ROOM_ENCAP_L2(len) ((__u64)(len) << 56)
#define BPF_CSUM_LEVEL_DEC 2	  /* for bpf_csum_level: the outermost checksum was removed */
#define BPF_F_CURRENT_NETNS (-1L) /* namespace for the socket look-ups */

/* The packet for which a TC program is called. */
struct __sk_buff {
	__u32 len;
	__u32 pkt_type;
	__u32 mark;
	__u32 unused_12;
	__u32 protocol; /* the ethertype, in network byte order */
	__u32 vlan_present;
	__u32 vlan_tci;
	__u32 unused_28;
	__u32 priority;
	__u32 ingress_ifindex; /* see entered_by() */
	__u32 ifindex;
	__u32 tc_index; /* 16 bits that stay with the packet in the network stack */
	__u32 cb[5];	/* for programs; it stays with a redirected packet */
	__u32 unused_68;
	__u32 tc_classid; /* with TC_ACT_OK, the kernel copies it to tc_index */
	__u32 data;
	__u32 data_end;
	__u32 unused_84[21];
	struct bpf_sock *sk; /* the socket that sends the packet, or NULL */
	__u32 gso_size;
};

/* The other end of a tunnel. Linux 6.0 has added more fields, which can be left out. */
struct bpf_tunnel_key {
	__u32 tunnel_id;
	__u32 remote_ipv6[4]; /* an IPv4 address is the first word, in host byte order */
	__u32 unused_20;
	__u32 tunnel_label;
};

/* The state of IPsec with which the kernel has decrypted a packet. */
struct bpf_xfrm_state {
	__u32 reqid;
	__u32 unused_4;
	__u32 unused_8;
	__u32 unused_12[4];
};

/* A question to the host's routing tables, and the answer. */
struct bpf_fib_lookup {
	__u8 family;
	__u8 l4_protocol;
	__be16 sport;
	__be16 dport;
	__u16 tot_len;	    /* question: the length of the packet; answer: the MTU of the route */
	__u32 ifindex;	    /* question: the incoming interface; answer: the outgoing one */
	__be32 flowinfo;    /* only for IPv6 */
	__be32 ipv6_src[4]; /* an IPv4 address is the first word */
	__be32 ipv6_dst[4];
	__u32 unused_48;
	__u8 smac[6];
	__u8 dmac[6];
};

/* The next hop for bpf_redirect_neigh. */
struct bpf_redir_neigh {
	__u32 nh_family;
	__be32 ipv6_nh[4]; /* an IPv4 address is the first word */
};

#define BPF_MTU_CHK_SEGS 1 /* bpf_check_mtu also checks the segments of a GSO packet */

/* A socket that was found by a look-up. */
struct bpf_sock {
	__u32 unused_0[3];
	__u32 protocol;
	__u32 mark;
	__u32 unused_20;
	__u32 src_ip4;
	__u32 src_ip6[4];
	__u32 src_port; /* in host byte order */
	__be16 dst_port;
	__u16 unused_50;
	__u32 dst_ip4;
	__u32 dst_ip6[4];
	__u32 state;
};

struct bpf_tcp_sock {
	__u32 unused_0[5];
	__u32 snd_nxt; /* the next sequence number that it will send */
};

/* An event of a TCP socket. */
struct bpf_sock_ops {
	__u32 op; /* enum sock_ops_event */
	__u32 unused_4[4];
	__u32 family;
	__u32 remote_ip4;
	__u32 local_ip4;
	__u32 remote_ip6[4];
	__u32 local_ip6[4];
	__u32 remote_port; /* a __be16 in the upper half */
	__u32 local_port;  /* in host byte order */
	__u32 unused_72[28];
	struct bpf_sock *sk;
};

enum sock_ops_event {
	BPF_SOCK_OPS_TCP_CONNECT_CB = 3,
	BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB = 4,
	BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB = 5,
	BPF_SOCK_OPS_TCP_LISTEN_CB = 11,
};

/* Data that a process sends through a socket in a SOCKHASH. */
struct sk_msg_md {
	__u32 unused_0[16];
	__u32 unused_64;
	__u32 size;
	struct bpf_sock *sk;
};

/* The address in a call of connect, sendmsg, recvmsg, getpeername and so on. */
struct bpf_sock_addr {
	__u32 unused_0;
	__be32 user_ip4;
	__be32 user_ip6[4];
	__u32 user_port; /* __be16 */
	__u32 unused_28;
	__u32 type;
	__u32 protocol;
	__u32 unused_40[5];
	struct bpf_sock *sk;
};

/* A connection for which the kernel looks for a listening socket. */
struct bpf_sk_lookup {
	__u64 cookie;
	__u32 family;
	__u32 protocol;
	__be32 remote_ip4;
	__be32 remote_ip6[4];
	__be16 remote_port;
	__u16 unused_38;
	__be32 local_ip4;
	__be32 local_ip6[4];
	__u32 local_port; /* in host byte order */
};

/* The key of a socket look-up. The given size says which of the two members is used. */
enum { /* values of bpf_sock.state */
	SOCKET_SYN_SENT = 2,
	SOCKET_TIME_WAIT = 6,
	SOCKET_LISTEN = 10,
};

struct bpf_sock_tuple {
	union {
		struct {
			__be32 saddr, daddr;
			__be16 sport, dport;
		} ipv4;
		struct {
			__be32 saddr[4], daddr[4];
			__be16 sport, dport;
		} ipv6;
	};
};

#define ENOSPC 28
#define EEXIST 17

/* One access to memory that another CPU may use at the same time. */
#define READ_ONCE(x) (*(const volatile typeof(x) *)&(x))
#define WRITE_ONCE(x, value) (*(volatile typeof(x) *)&(x) = (value))

/* A helper is called with its number as the address. */
#define HELPER(number, result, name, ...)                                                          \
	static result (*const name)(__VA_ARGS__) __attribute__((unused)) = (void *)number

HELPER(1, void *, bpf_map_lookup_elem, void *map, const void *key);
HELPER(2, long, bpf_map_update_elem, void *map, const void *key, const void *value, __u64 flags);
HELPER(3, long, bpf_map_delete_elem, void *map, const void *key);
HELPER(7, __u32, bpf_get_prandom_u32, void);
HELPER(9, long, bpf_skb_store_bytes, struct __sk_buff *skb, __u32 offset, const void *from,
       __u32 len, __u64 flags);
HELPER(10, long, bpf_l3_csum_replace, struct __sk_buff *skb, __u32 offset, __u64 from, __u64 to,
       __u64 size);
HELPER(11, long, bpf_l4_csum_replace, struct __sk_buff *skb, __u32 offset, __u64 from, __u64 to,
       __u64 flags);
HELPER(13, long, bpf_clone_redirect, struct __sk_buff *skb, __u32 ifindex, __u64 flags);
HELPER(19, long, bpf_skb_vlan_pop, struct __sk_buff *skb);
HELPER(20, long, bpf_skb_get_tunnel_key, struct __sk_buff *skb, struct bpf_tunnel_key *key,
       __u32 size, __u64 flags);
HELPER(21, long, bpf_skb_set_tunnel_key, struct __sk_buff *skb, const struct bpf_tunnel_key *key,
       __u32 size, __u64 flags);
HELPER(23, long, bpf_redirect, __u32 ifindex, __u64 flags);
HELPER(26, long, bpf_skb_load_bytes, const struct __sk_buff *skb, __u32 offset, void *to,
       __u32 len);
HELPER(28, __s64, bpf_csum_diff, const void *from, __u32 from_size, const void *to, __u32 to_size,
       __u32 seed);
HELPER(32, long, bpf_skb_change_type, struct __sk_buff *skb, __u32 type);
HELPER(48, long, bpf_set_hash, struct __sk_buff *skb, __u32 hash);
HELPER(35, __u64, bpf_get_current_task, void);
HELPER(38, long, bpf_skb_change_tail, struct __sk_buff *skb, __u32 len, __u64 flags);
HELPER(39, long, bpf_skb_pull_data, struct __sk_buff *skb, __u32 len);
HELPER(43, long, bpf_skb_change_head, struct __sk_buff *skb, __u32 len, __u64 flags);
HELPER(46, __u64, bpf_get_socket_cookie, void *ctx);
HELPER(49, long, bpf_setsockopt, void *ctx, int level, int option, const void *value, int size);
HELPER(50, long, bpf_skb_adjust_room, struct __sk_buff *skb, __s32 by, __u32 mode, __u64 flags);
HELPER(66, long, bpf_skb_get_xfrm_state, struct __sk_buff *skb, __u32 index,
       struct bpf_xfrm_state *state, __u32 size, __u64 flags);
HELPER(68, long, bpf_skb_load_bytes_relative, const struct __sk_buff *skb, __u32 offset, void *to,
       __u32 len, __u32 start);
HELPER(69, long, bpf_fib_lookup, struct __sk_buff *skb, struct bpf_fib_lookup *hop, __u32 size,
       __u32 flags);
HELPER(70, long, bpf_sock_hash_update, struct bpf_sock_ops *ctx, void *map, const void *key,
       __u64 flags);
HELPER(71, long, bpf_msg_redirect_hash, struct sk_msg_md *msg, void *map, const void *key,
       __u64 flags);
HELPER(84, struct bpf_sock *, bpf_sk_lookup_tcp, struct __sk_buff *skb,
       struct bpf_sock_tuple *tuple, __u32 size, __u64 netns, __u64 flags);
HELPER(85, struct bpf_sock *, bpf_sk_lookup_udp, struct __sk_buff *skb,
       struct bpf_sock_tuple *tuple, __u32 size, __u64 netns, __u64 flags);
HELPER(86, long, bpf_sk_release, struct bpf_sock *sk);
HELPER(95, struct bpf_sock *, bpf_sk_fullsock, struct bpf_sock *sk);
HELPER(96, struct bpf_tcp_sock *, bpf_tcp_sock, struct bpf_sock *sk);
HELPER(99, struct bpf_sock *, bpf_skc_lookup_tcp, struct __sk_buff *skb,
       struct bpf_sock_tuple *tuple, __u32 size, __u64 netns, __u64 flags);
HELPER(107, void *, bpf_sk_storage_get, void *map, void *sk, void *value, __u64 flags);
HELPER(112, long, bpf_probe_read_user, void *to, __u32 size, const void *from);
HELPER(113, long, bpf_probe_read_kernel, void *to, __u32 size, const void *from);
HELPER(118, __u64, bpf_jiffies64, void);
HELPER(122, __u64, bpf_get_netns_cookie, void *ctx);
HELPER(124, long, bpf_sk_assign, struct __sk_buff *skb, struct bpf_sock *sk, __u64 flags);
HELPER(125, __u64, bpf_ktime_get_boot_ns, void);
HELPER(131, void *, bpf_ringbuf_reserve, void *ringbuf, __u64 size, __u64 flags);
HELPER(132, void, bpf_ringbuf_submit, void *record, __u64 flags);
HELPER(134, __u64, bpf_ringbuf_query, void *ringbuf, __u64 what);
HELPER(135, long, bpf_csum_level, struct __sk_buff *skb, __u64 level);
HELPER(137, void *, bpf_skc_to_tcp_sock, void *sk);
HELPER(152, long, bpf_redirect_neigh, __u32 ifindex, const void *next, __u32 size, __u64 flags);
HELPER(155, long, bpf_redirect_peer, __u32 ifindex, __u64 flags);
HELPER(160, __u64, bpf_ktime_get_coarse_ns, void);
HELPER(163, long, bpf_check_mtu, struct __sk_buff *skb, __u32 ifindex, __u32 *mtu, __s32 more,
       __u64 flags);
HELPER(181, long, bpf_loop, __u32 count, void *step, void *context, __u64 flags); /* Linux 5.17 */
HELPER(187, long, bpf_set_retval, int retval); /* since Linux 5.18 */
