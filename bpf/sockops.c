//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Sends data between two processes on this node directly from socket to socket, if they use
 * TCP. The first program records both sides of a connection when it opens. The second one
 * sees the data that is sent, and either delivers it to the receiver at once or lets it go
 * through the network stack. README.md describes the conditions.
 */
#include "maps/abi_sockops.h"
#include "socket/imports.h"
#include "kernel/kernel_fields.h"
#include "policy/policy.h"

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct accelerated);
} accelerated SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct program_key);
	__type(value, struct program_value);
} programs SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_SOCKHASH);
	__uint(max_entries, 131072);
	__type(key, struct end_key);
	__type(value, __u32);
} ends SEC(".maps");

/* The sides of connections, with the data that the other side needs. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 131072);
	__type(key, struct end_key);
	__type(value, struct end_value);
} end_values SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, PATH_MAX);
	__type(key, __u32);
	__type(value, struct counter_value);
} paths SEC(".maps");

/* How many sockets were not added to ends, by the path that their data would have taken. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, PATH_MAX);
	__type(key, __u32);
	__type(value, __u64);
} left_out SEC(".maps");

/* A receiver whose data from the network stack may wait behind data that came from a socket. */
struct behind {
	__u32 ifindex;	/* number of the host side of its container */
	__u32 sequence; /* of the first byte from the network stack */
	__u32 wakes;
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, __u64); /* its struct sock */
	__type(value, struct behind);
} behind SEC(".maps");

/* How many connections a client has opened to a port in one moment of about 67 ms. */
struct opened {
	__u32 moment;
	__u32 count;
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 8192);
	__type(key, struct end_key); /* without the client's port */
	__type(value, struct opened);
} opened SEC(".maps");

/*
 * Accelerating a connection costs as much as sending some messages, and the kernel allows it
 * only when the connection opens. If a client opens more connections than this in one moment, it
 * probably sends little on each, so the others are not accelerated.
 */
#define OPENED_AT_ONCE 64
#define MOMENT_SHIFT 26 /* 2^26 ns */

/* What the programs know about a socket. */
struct link {
	struct program_key program; /* of the process that listened, connected or sent data */
	struct end_key self, peer;
	struct packet packet; /* for conntrack and policy: the packet that it would send */
	__u64 own_sock;	      /* until join(), an accepted socket has its listener here */
	__u64 peer_sock;      /* 0: not known */
	__u32 peer_ifindex;   /* number of the host side of the peer's container */
	__u32 far_ifindex;    /* the same for the container to which policy allowed a message */
	__u32 generation;     /* generation of that verdict */
	__u32 allowed_second; /* time of that verdict */
	__u32 unchecked;      /* bytes sent since has_much_unread() last looked at the peer */
	__u8 ordinary;	      /* its last message went through the network stack */
	__u8 peer_reads;      /* may_receive() holds for the receiver */
	__u8 peer_may_block;  /* it needs no check whether its socket blocks */
	__u8 pad;
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC | BPF_F_CLONE);
	__type(key, __s32);
	__type(value, struct link);
} links SEC(".maps");

/*
 * If a receiver has more unread data than this, further data goes through the network
 * stack, which waits for it.
 */
#define UNREAD_BYTES (4 << 20)

/*
 * The send buffer for a slow receiver. It is this small so that the sender must wait until
 * all data was read. Otherwise it could never return to sending from socket to socket.
 */
#define SEND_BUFFER 65536

/*
 * Records which program uses the socket, and checks a new one. If that has failed, it tries again
 * when the agent has failed too, or when a process listens: a server's workers often cannot be
 * read.
 */
static __noinline void remember_program(struct link *l, bool listens)
{
	__u64 task = bpf_get_current_task();
	struct mm_struct *mm = KERNEL_FIELD(task_struct, task, mm);
	struct file *file = KERNEL_FIELD(mm_struct, mm, exe_file);
	struct inode *inode = KERNEL_FIELD(file, file, f_inode);
	struct super_block *sb = KERNEL_FIELD(inode, inode, i_sb);
	struct program_value new = { .pid = KERNEL_FIELD(task_struct, task, tgid) };
	const struct program_value *known;
	struct program_key key = {};

	key.inode = KERNEL_FIELD(inode, inode, i_ino);
	key.size = KERNEL_FIELD(inode, inode, i_size);
	key.device = KERNEL_FIELD(super_block, sb, s_dev);
	key.code_pages = KERNEL_FIELD(mm_struct, mm, exec_vm);
	l->program = key;
	known = bpf_map_lookup_elem(&programs, &key);
	if (known && known->kind != PROGRAM_UNKNOWN && !(listens && known->kind == PROGRAM_NEW))
		return;
	new.kind = scan_process(&key);
	bpf_map_update_elem(&programs, &key, &new, BPF_ANY);
}

static __always_inline bool is_loopback(const union addr *a)
{
	if (is_mapped(a))
		return a->b[12] == 127;
	return !a->d[0] && a->d[1] == 1ULL << 56;
}

static __always_inline union addr mapped(__be32 ipv4)
{
	union addr a = {};

	a.w[2] = V4_MAPPED;
	a.w[3] = ipv4;
	return a;
}

/* Sets p to the packet with which data of the socket leaves its container. */
static __always_inline void packet_of(const struct bpf_sock_ops *ctx, struct packet *p)
{
	/* volatile, because the kernel does not allow the compiler to read two fields at once. */
	volatile __u32 *src = p->src.w, *dst = p->dst.w;

	if (ctx->family == AF_INET) {
		p->src = mapped(ctx->local_ip4);
		p->dst = mapped(ctx->remote_ip4);
	} else {
		src[0] = ctx->local_ip6[0];
		src[1] = ctx->local_ip6[1];
		src[2] = ctx->local_ip6[2];
		src[3] = ctx->local_ip6[3];
		dst[0] = ctx->remote_ip6[0];
		dst[1] = ctx->remote_ip6[1];
		dst[2] = ctx->remote_ip6[2];
		dst[3] = ctx->remote_ip6[3];
	}
	p->ethertype = bpf_htons(is_mapped(&p->src) ? ETHERTYPE_IPV4 : ETHERTYPE_IPV6);
	p->src_port = bpf_htons(ctx->local_port);
	p->dst_port = ctx->remote_port >> 16;
	p->policy_port = p->dst_port;
	p->protocol = PROTO_TCP;
	p->tcp = CT_TCP_DATA;
	p->direction = DIR_EGRESS;
}

/*
 * Reports whether conntrack has the flow as one between this container and another
 * accelerated one.
 */
static __noinline bool between_accelerated(const struct packet *p)
{
	__u32 side = ct_src_side(p);
	struct ct_value *ct = ct_find(p, side);
	__u64 other;

	if (!ct || (ct->flags & (CT_UNJUDGED | CT_DENIED | CT_PROXY | CT_HIDDEN | CT_SERVICE)) ||
	    ct->side[side & 1].ifindex != p->ifindex)
		return false;
	other = ct->side[(side & 1) ^ 1].ifindex;
	if (!other)
		return false;
	other |= ACCELERATED_IFINDEX;
	return bpf_map_lookup_elem(&accelerated, &other);
}

static __always_inline enum program_kind kind_of(const struct program_key *program)
{
	const struct program_value *v = bpf_map_lookup_elem(&programs, program);

	return v ? v->kind : PROGRAM_NEW;
}

static __always_inline struct end_key key_of(const union addr *own, const union addr *other,
					     __be16 own_port, __be16 other_port, __u64 netns)
{
	struct end_key key = { .port = { own_port, other_port }, .netns = netns };

	__builtin_memcpy(key.addr[0], own->b, 16);
	__builtin_memcpy(key.addr[1], other->b, 16);
	return key;
}

/* Reports whether the sender of p has opened only few connections to that port in this moment. */
static __noinline bool opens_few(const struct packet *p, __u64 netns)
{
	struct end_key key = key_of(&p->src, &p->dst, 0, p->dst_port, netns);
	struct opened first = { .moment = bpf_ktime_get_coarse_ns() >> MOMENT_SHIFT, .count = 1 };
	struct opened *o = bpf_map_lookup_elem(&opened, &key);

	if (!o || o->moment != first.moment) {
		bpf_map_update_elem(&opened, &key, &first, BPF_ANY);
		return true;
	}
	return __sync_fetch_and_add(&o->count, 1) < OPENED_AT_ONCE;
}

/*
 * Reports whether the process of a socket waits for data with poll or similar calls, and
 * never in recv.
 */
static __always_inline bool never_blocks(__u64 sock)
{
	struct socket *s = KERNEL_FIELD(sock, sock, sk_socket);
	struct file *f = KERNEL_FIELD(socket, s, file);

	return KERNEL_FIELD(file, f, f_flags) & O_NONBLOCK;
}

#define MAY_SPLICE (ACCELERATED_ALWAYS | ACCELERATED_SPLICE)
#define MAY_BLOCK (ACCELERATED_ALWAYS | ACCELERATED_BLOCKING)

/*
 * Reports whether a new socket must stay out of ends, and counts it. There, a signal would end a
 * blocking recv with EAGAIN, even if all data comes through the network stack. A socket that
 * nobody has accepted yet is taken to block if its listener does.
 */
static __always_inline bool leave_out(const struct link *l, __u32 flags)
{
	__u64 *sockets;
	__u32 path;

	if (!(flags & MAY_SPLICE) && kind_of(&l->program) == PROGRAM_SPLICES)
		path = PATH_SPLICES;
	else if (!(flags & MAY_BLOCK) && l->own_sock && !never_blocks(l->own_sock))
		path = PATH_BLOCKS;
	else
		return false;
	sockets = bpf_map_lookup_elem(&left_out, &path);
	if (sockets)
		__sync_fetch_and_add(sockets, 1);
	return true;
}

/*
 * Adds one side of a new connection to the map, so that the other side finds it. The client's side
 * is added first and decides: without it, the server's side is useless.
 */
static __noinline int join(struct bpf_sock_ops *ctx, const struct accelerated *own, __u64 netns)
{
	struct end_value end = { .flags = own->flags, .ifindex = own->ifindex };
	struct bpf_sock *sk = ctx->sk;
	struct end_key self, peer;
	int size = SEND_BUFFER;
	struct packet p = {};
	struct link *l;

	if (!sk)
		return 0;
	packet_of(ctx, &p);
	p.ifindex = own->ifindex;
	if (!addr_equal(&p.src, &p.dst) && !is_loopback(&p.src) && !is_loopback(&p.dst))
		netns = 0;
	self = key_of(&p.src, &p.dst, p.src_port, p.dst_port, netns);
	peer = key_of(&p.dst, &p.src, p.dst_port, p.src_port, netns);
	if (ctx->op == BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB) {
		if (!bpf_map_lookup_elem(&end_values, &peer))
			return 0;
	} else if (!opens_few(&p, netns) || (!netns && !between_accelerated(&p))) {
		bpf_map_delete_elem(&end_values,
				    &self); /* from an earlier connection from the same port */
		return 0;
	}
	l = bpf_sk_storage_get(&links, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (!l || leave_out(l, own->flags)) {
		bpf_map_delete_elem(&end_values, &self);
		return 0;
	}
	l->packet = p;
	l->self = self;
	l->peer = peer;
	l->own_sock = (__u64)bpf_skc_to_tcp_sock(sk);
	l->ordinary = 1;
	end.sock = l->own_sock;
	end.program = l->program;
	if (bpf_map_update_elem(&end_values, &self, &end, BPF_ANY))
		return 0;
	if (!bpf_sock_hash_update(ctx, &ends, &self, BPF_ANY))
		bpf_setsockopt(ctx, SOL_SOCKET, SO_SNDBUF, &size, sizeof(size));
	return 0;
}

#define PROCEED 1

SEC("sockops") int sockops_opened(struct bpf_sock_ops *ctx)
{
	const struct accelerated *own;
	struct bpf_sock *sk = ctx->sk;
	struct link *l;
	__u64 netns;
	__u32 op = ctx->op;

	if (op != BPF_SOCK_OPS_TCP_CONNECT_CB && op != BPF_SOCK_OPS_TCP_LISTEN_CB &&
	    op != BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB && op != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB)
		return PROCEED;
	netns = bpf_get_netns_cookie(ctx);
	own = bpf_map_lookup_elem(&accelerated, &netns);
	if (!own)
		return PROCEED;
	if (op == BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB || op == BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB) {
		join(ctx, own, netns);
		return PROCEED;
	}
	if (!sk || (own->flags & ACCELERATED_ALWAYS)) /* then the program does not matter */
		return PROCEED;
	/* Only here the process of the socket is running. */
	l = bpf_sk_storage_get(&links, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (!l)
		return PROCEED;
	l->own_sock = (__u64)bpf_skc_to_tcp_sock(sk);
	remember_program(l, op == BPF_SOCK_OPS_TCP_LISTEN_CB);
	return PROCEED;
}

/*
 * Judges a live flow again after a change of the generation, like the programs at its
 * interface.
 */
static __noinline bool admit_again(const struct packet *p, struct ct_value *ct)
{
	struct judged had = ct_judged(ct);
	struct admission a = { .judged = had, .t.flags = TRACE_AGAIN };
	const struct endpoint_value *own = endpoint_find(p->ifindex);

	if (!own || (had.flags & (CT_HIDDEN | CT_PROXY)))
		return false;
	a.t.endpoint = own->id;
	a.judged.generation = generation_sum_acquire(p);
	if (judge(p, own, ct_src_side(p) == (had.flags & CT_ORIGIN), &a) || a.t.audited ||
	    (a.t.flags & (TRACE_DNS | TRACE_L7 | TRACE_AROUND)))
		return false; /* the normal path reports or drops it */
	ct->row = a.t.row;
	a.judged.flags &= ~CT_DENIED;
	ct_set_judged(ct, a.judged);
	return true;
}

/*
 * Asks conntrack whether policy allows a message. That also keeps the flow alive, because no
 * packet does.
 */
static __noinline bool is_still_allowed(struct link *l, __u32 now, __u32 generation)
{
	const struct packet *p = &l->packet;
	__u32 side = ct_src_side(p);
	struct ct_value *ct;
	struct judged j;

	ct = if_judged(ct_find(p, side));
	if (!ct || ct_expired(ct, now))
		return false;
	/*
	 * A disconnected container may have sockets with an address that now belongs to another
	 * one.
	 */
	if (ct->side[side & 1].ifindex != p->ifindex)
		return false;
	j = ct_judged(ct);
	if (j.generation != generation) {
		if (!admit_again(p, ct))
			return false;
	} else if (j.flags & CT_DENIED) {
		return false;
	}
	ct_note(ct, p->protocol, side, p->tcp, now);
	l->far_ifindex = ct->side[(side & 1) ^ 1].ifindex;
	l->generation = generation;
	l->allowed_second = now;
	return true;
}

/*
 * Reports whether policy allows a message. Conntrack is asked once a second, and whenever the
 * verdict may have changed.
 */
static __always_inline bool is_allowed(struct link *l)
{
	__u32 now = now_seconds(), generation = generation_sum(&l->packet);

	return (l->allowed_second == now && l->generation == generation) ||
	       is_still_allowed(l, now, generation);
}

/* Reports whether a kind of program may get data from socket to socket. */
static __always_inline bool may_receive(enum program_kind kind, __u32 flags)
{
	if (kind == PROGRAM_READS || (flags & ACCELERATED_ALWAYS))
		return true;
	return (flags & ACCELERATED_FIONREAD) &&
	       (kind == PROGRAM_COUNTS || (flags & ACCELERATED_SPLICE));
}

/* Finds the other side. Its row contains the program, as soon as that is known. */
static __noinline bool find_peer(struct link *l)
{
	const struct end_value *peer = bpf_map_lookup_elem(&end_values, &l->peer);
	struct program_key program;

	if (!peer)
		return false;
	l->peer_sock = peer->sock;
	l->peer_ifindex = peer->ifindex;
	l->peer_may_block = peer->flags & MAY_BLOCK;
	program = peer->program;
	l->peer_reads = may_receive(kind_of(&program), peer->flags);
	return true;
}

/*
 * Reports whether the receiver has much unread data. It looks only after some data was sent,
 * because reading a field of another socket is slow.
 */
static __always_inline bool has_much_unread(struct link *l, __u32 bytes)
{
	l->unchecked += bytes;
	if (l->unchecked < UNREAD_BYTES / 16)
		return false;
	if (KERNEL_FIELD(sock, l->peer_sock, sk_backlog.rmem_alloc.counter) > UNREAD_BYTES)
		return true;
	l->unchecked = 0;
	return false;
}

/* Chooses the path of a message. */
static __always_inline enum path choose(struct link *l, __u32 bytes)
{
	if (!l->self.netns && !is_allowed(l))
		return PATH_POLICY;
	if ((!l->peer_sock || !l->peer_reads) && !find_peer(l))
		return PATH_ALONE;
	if (!l->self.netns && l->peer_ifindex != l->far_ifindex)
		return PATH_ALONE;
	if (!l->peer_reads)
		return PATH_SPLICES;
	if (!l->peer_may_block && !never_blocks(l->peer_sock))
		return PATH_BLOCKS;
	if (has_much_unread(l, bytes))
		return PATH_FULL;
	/*
	 * The receiver reads data from the socket before data that came through the network
	 * stack.
	 */
	if (l->ordinary && KERNEL_FIELD(tcp_sock, l->own_sock, write_seq) !=
				   KERNEL_FIELD(tcp_sock, l->peer_sock, copied_seq))
		return PATH_UNREAD;
	return PATH_SOCKET;
}

static __always_inline void count_path(enum path path, __u32 bytes)
{
	__u32 index = path;
	struct counter_value *c = bpf_map_lookup_elem(&paths, &index);

	if (c) {
		c->packets++;
		c->bytes += bytes;
	}
}

/* Notes that the receiver's next data comes through the network stack, for sockops_wake. */
static __noinline void note_behind(const struct link *l)
{
	struct behind b = { .ifindex = l->peer_ifindex };
	__u64 sock = l->peer_sock;

	b.sequence = KERNEL_FIELD(tcp_sock, l->own_sock, write_seq);
	bpf_map_update_elem(&behind, &sock, &b, BPF_ANY);
}

#define SK_PASS 1

SEC("sk_msg") int sockops_send(struct sk_msg_md *msg)
{
	struct link *l = bpf_sk_storage_get(&links, msg->sk, 0, 0);
	enum path path;

	if (!l)
		return SK_PASS;
	if (!l->program.inode) {
		struct end_value *end = bpf_map_lookup_elem(&end_values, &l->self);

		/* its listener existed before the programs */
		remember_program(l, false);
		if (end)
			end->program = l->program;
	}
	path = choose(l, msg->size);
	/* There is no socket with this key, because it was closed. */
	if (path == PATH_SOCKET &&
	    bpf_msg_redirect_hash(msg, &ends, &l->peer, BPF_F_INGRESS) != SK_PASS)
		path = PATH_ALONE;
	if (path != PATH_SOCKET && !l->ordinary)
		note_behind(l);
	l->ordinary = path != PATH_SOCKET;
	if (l->ordinary) /* it may be the row of an earlier connection with these ports */
		l->peer_sock = 0;
	count_path(path, msg->size);
	if (!l->ordinary && !l->self.netns) {
		count(COUNTER_INDEX(REASON_FORWARDED, DIR_EGRESS), msg->size);
		count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), msg->size);
	}
	return SK_PASS;
}

/* The kernel's struct bpf_iter__tcp. */
struct visit {
	void *meta, *sock;
};

/*
 * A recv ends where the data from a socket ends, even if more has come through the network stack.
 * A program with edge-triggered epoll, such as nginx, then takes the socket for empty, and would
 * wait for ever. So the agent runs this program, until the receiver has read on. Setting
 * SO_RCVLOWAT, even to the same value, gives an event if data waits (tcp_set_rcvlowat).
 */
SEC("iter/tcp") int sockops_wake(const struct visit *ctx)
{
	void *sk = ctx->sock;
	struct behind *b;
	__u64 sock;
	int least;

	if (sk)
		sk = bpf_skc_to_tcp_sock(sk);
	if (!sk)
		return 0;
	sock = (__u64)sk;
	b = bpf_map_lookup_elem(&behind, &sock);
	if (!b)
		return 0;
	if ((__s32)(KERNEL_FIELD(tcp_sock, sock, copied_seq) - b->sequence) > 0) {
		bpf_map_delete_elem(&behind, &sock);
		return 0;
	}
	b->wakes++;
	least = KERNEL_FIELD(sock, sock, sk_rcvlowat);
	bpf_setsockopt(sk, SOL_SOCKET, SO_RCVLOWAT, &least, sizeof(least));
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
