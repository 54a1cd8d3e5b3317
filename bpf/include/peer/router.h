/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Learns the MAC addresses from which a next hop sends. They need not be the one in its ARP
 * replies: routers with VRRP or HSRP send from that of their port, and so do some bonds.
 *
 * The proof is another node's SYN-ACK or RST that acknowledges the sequence number of one of the
 * host's sockets. Only the machines on the path to that node have seen this number. The agent
 * opens such connections when packets are refused: dataplane/internal/overlay/challenge.go.
 */
#pragma once

#include "peer/hop.h"
#include "policy/host_open.h"
#include "policy/proxy.h"

/* Reports whether the TCP packet p answers a SYN of the host. */
static __always_inline bool answers_own_syn(struct __sk_buff *skb, const struct packet *p)
{
	__u32 at = ETH_LEN + (is_mapped(&p->src) ? IPV4_LEN : IPV6_LEN);
	struct bpf_sock_tuple tuple = {};
	const struct bpf_tcp_sock *tcp;
	struct bpf_sock *sk;
	struct tcp header;
	bool answers;

	if (bpf_skb_load_bytes(skb, at, &header, sizeof(header)))
		return false;
	sk = bpf_skc_lookup_tcp(skb, &tuple, tuple_of(&tuple, p), BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return false;
	tcp = sk->state == SOCKET_SYN_SENT ? bpf_tcp_sock(sk) : 0;
	answers = tcp && tcp->snd_nxt == bpf_ntohl(header.acknowledged);
	bpf_sk_release(sk);
	return answers;
}

/*
 * Notes the MAC address of skb if p, which has the source address of the node at machine, proves
 * it. Global, so verified only once.
 */
__noinline int learn_router(struct __sk_buff *skb, const struct packet *p,
			    const union addr *machine)
{
	const struct hop *hop;
	struct router_key key;
	__u8 known = 1;

	if (!p || !machine || !is_cluster_port(p, p->src_port) || !answers_own_syn(skb, p))
		return 0;
	hop = hop_to(skb, machine);
	if (hop && router_key_of(&key, skb, hop) && !bpf_map_lookup_elem(&routers, &key))
		bpf_map_update_elem(&routers, &key, &known, BPF_ANY);
	return 0;
}
