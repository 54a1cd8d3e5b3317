package bpf

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// flowState is enum flow_state of include/track/fqdn.h, which explains this file.
type flowState int

const (
	flowGone flowState = iota
	flowClosed
	flowUnanswered
	flowConnected
)

// Held returns whether the programs keep an address open after it has expired, because the endpoint has a connection
// to it. src is the endpoint's address, and nowSeconds is on CLOCK_MONOTONIC.
func (l *Lookup) Held(k abi.FQDNKey, src netip.Addr, nowSeconds uint32) bool {
	var flows abi.FQDNFlows
	if !l.find(l.Objects.FQDNFlows, &k, &flows) {
		return false
	}
	return slices.ContainsFunc(flows.Slot[:], func(slot abi.FlowSlot) bool {
		state := l.flowState(src, k.Addr.Addr(), slot, nowSeconds)
		return state == flowConnected || (state != flowGone && flows.More != 0)
	})
}

// NoteFlows gives the free slots of an address to connections that have none. all are the flows from src to the
// address that conntrack had a moment ago.
func (o *Objects) NoteFlows(k abi.FQDNKey, src netip.Addr, all []abi.FlowSlot, nowSeconds uint32) error {
	l := Lookup{Objects: o}
	state := func(slot abi.FlowSlot) flowState { return l.flowState(src, k.Addr.Addr(), slot, nowSeconds) }
	// One more than fit shows that there are more. The row is read last, so that it hardly misses a new flow.
	var connected []abi.FlowSlot
	for _, slot := range all {
		if len(connected) <= abi.FQDNFlowSlots && state(slot) == flowConnected {
			connected = append(connected, slot)
		}
	}
	var before abi.FQDNFlows
	l.find(o.FQDNFlows, &k, &before)
	flows := abi.FQDNFlows{Slot: before.Slot}
	for _, slot := range connected {
		if slices.Contains(flows.Slot[:], slot) {
			continue
		}
		if free := slices.IndexFunc(flows.Slot[:], func(old abi.FlowSlot) bool { return state(old) <= flowClosed }); free >= 0 {
			flows.Slot[free] = slot
		} else {
			flows.More = 1
		}
	}
	err := l.Err
	if err == nil && flows != before {
		err = o.FQDNFlows.Put(&k, &flows)
	}
	if err != nil {
		return fmt.Errorf("map fqdn_flows: %s: %w", k.Addr.Addr(), err)
	}
	return nil
}

// DeleteName removes an address of an endpoint from the maps fqdn and fqdn_flows. A missing one is no error.
func (o *Objects) DeleteName(k abi.FQDNKey) error {
	for _, m := range []*ebpf.Map{o.FQDN, o.FQDNFlows} {
		if err := m.Delete(&k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("map fqdn: %s: %w", k.Addr.Addr(), err)
		}
	}
	return nil
}

func (l *Lookup) flowState(src, dst netip.Addr, slot abi.FlowSlot, nowSeconds uint32) flowState {
	if slot == 0 || src.Is4() != dst.Is4() || !src.IsValid() {
		return flowGone
	}
	protocol, srcPort, dstPort := slot.Parts()
	key, origin := record.KeyOf(netip.AddrPortFrom(src, srcPort), netip.AddrPortFrom(dst, dstPort), protocol)
	var v record.Record
	found := l.find([]*ebpf.Map{l.Objects.CT4, l.Objects.CT6}[key.Family()], key.Bytes(), &v)
	switch {
	case !found || v.ExpiresSeconds <= nowSeconds || v.Flags&(record.Unjudged|abi.CTDenied|abi.CTOrigin) != origin:
		return flowGone
	case v.Flags&(abi.CTProxy|abi.CTL7) == abi.CTProxy: // it goes to the DNS proxy
		return flowGone
	case v.Ended():
		return flowClosed
	case !v.Has(abi.CTSeenReply):
		return flowUnanswered
	}
	return flowConnected
}
