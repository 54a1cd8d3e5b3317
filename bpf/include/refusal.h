/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Limits how many clients from outside get a reset or an ICMP error. Each costs two rows of `nat`.
 */
#pragma once

#include "nat.h"

#define REFUSALS_AT_ONCE 2048
#define REFUSAL_NS (NS_PER_SECOND / 200)

/*
 * The time until which earlier refusals use up the rate. New flows have their own row, so that a
 * port scan does not delay the resets of lost connections.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u64);
} refusals SEC(".maps");

/* Reports whether the sender of p may get a refusal now, and counts it. */
static __noinline bool may_refuse(const struct packet *p)
{
	__u32 kind = nat_may_open(p);
	__u64 *until = bpf_map_lookup_elem(&refusals, &kind);
	__u64 now = bpf_ktime_get_coarse_ns();

	if (!until || *until >= now + REFUSALS_AT_ONCE * REFUSAL_NS)
		return false;
	if (*until < now)
		*until = now;
	__sync_fetch_and_add(until, REFUSAL_NS);
	return true;
}
