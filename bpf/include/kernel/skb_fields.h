/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Fields of the kernel's own packets, as in kernel_fields.h. */
#pragma once

#include "kernel/kernel_fields.h"

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct ns_common {
	__u32 inum;
};

struct net {
	struct ns_common ns;
};

struct net_device {
	struct {
		struct net *net;
	} nd_net;
};

struct sk_buff {
	struct net_device *dev;
	__u32 len;
	__be16 protocol;
	__u16 network_header; /* from head on */
	__u32 tail;	      /* the end of the linear data, from head on */
	__u8 *head;
};

#pragma clang attribute pop

/* The numbers differ between kernels. The loader replaces this one. */
enum skb_drop_reason {
	SKB_DROP_REASON_NETFILTER_DROP
};

#define NETFILTER_DROP                                                                             \
	__builtin_preserve_enum_value(*(enum skb_drop_reason *)SKB_DROP_REASON_NETFILTER_DROP, 1)
