package sqltable

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// Flow is a row of the table flows. Each value is true of all flows in the row.
type Flow struct {
	FlowGroup
	SrcPod        string   `parquet:"src_pod,optional,dict"`
	SrcIP         string   `parquet:"src_ip,optional,dict"`
	DstPod        string   `parquet:"dst_pod,optional,dict"`
	DstIP         string   `parquet:"dst_ip,optional,dict"`
	DstNames      []string `parquet:"dst_names,list" parquet-element:",dict"`
	ICMPType      *int32   `parquet:"icmp_type"`
	Rules         []string `parquet:"rules,list" parquet-element:",dict"`
	FirstTime     int64    `parquet:"first_time,timestamp(microsecond)"`
	LastTime      int64    `parquet:"last_time,timestamp(microsecond)"`
	FirstRevision int64    `parquet:"first_revision"`
	LastRevision  int64    `parquet:"last_revision"`
	Count         int64    `parquet:"count"`
	Connections   int64    `parquet:"connections"`
	Answered      int64    `parquet:"answered"`
	Refused       int64    `parquet:"refused"`
	Unanswered    int64    `parquet:"unanswered"`
	FlowPath
	FlowTransfer
}

// FlowPath has more columns that must be equal for two rows to become one.
type FlowPath struct {
	Service     string `parquet:"dialled_service,optional,dict"`
	ServicePort int32  `parquet:"dialled_port,optional"`
	SrcZone     string `parquet:"src_zone,optional,dict"`
	DstZone     string `parquet:"dst_zone,optional,dict"`
}

// FlowGroup has columns that must be equal for two rows to become one.
type FlowGroup struct {
	Hour         int64  `parquet:"hour,timestamp(microsecond)"`
	Node         string `parquet:"node,dict"`
	Direction    string `parquet:"direction,dict"`
	Kind         string `parquet:"kind,dict"`
	Verdict      string `parquet:"verdict,dict"`
	DropReason   string `parquet:"drop_reason,optional,dict"`
	Untracked    bool   `parquet:"untracked"`
	SrcKind      string `parquet:"src_kind,dict"`
	SrcNamespace string `parquet:"src_namespace,optional,dict"`
	SrcWorkload  string `parquet:"src_workload,optional,dict"`
	SrcCIDR      string `parquet:"src_cidr,optional,dict"`
	DstKind      string `parquet:"dst_kind,dict"`
	DstNamespace string `parquet:"dst_namespace,optional,dict"`
	DstWorkload  string `parquet:"dst_workload,optional,dict"`
	DstCIDR      string `parquet:"dst_cidr,optional,dict"`
	Protocol     string `parquet:"protocol,optional,dict"`
	Port         int32  `parquet:"port,optional"`
	MinPort      int32  `parquet:"min_port,optional"`
	MaxPort      int32  `parquet:"max_port,optional"`
	Host         string `parquet:"host,optional,dict"`
	Method       string `parquet:"http_method,optional,dict"`
	Path         string `parquet:"http_path,optional,dict"`
	PathPattern  string `parquet:"http_path_pattern,optional,dict"`
	Status       int32  `parquet:"http_status,optional"`
	QueryType    string `parquet:"dns_type,optional,dict"`
	RCode        string `parquet:"dns_rcode,optional,dict"`
}

// flowRow converts a flow. The Key of a summary's flow is only an example, so what varies is left out.
func flowRow(node string, f *flows.Flow) Flow {
	src := partyOf(f.SrcName, f.SrcIdentity, f.Src, f.SrcRange(), f.Spread.Varies&flows.VariesSrc != 0)
	dst := partyOf(f.DstName, f.DstIdentity, f.Dst, f.DstRange(), f.Spread.Varies&flows.VariesDst != 0)
	row := Flow{
		FlowGroup: FlowGroup{
			Hour:         time.Unix(0, f.FirstNS).Truncate(time.Hour).UnixMicro(),
			Node:         node,
			Direction:    "egress",
			Kind:         "network",
			Verdict:      f.Verdict.String(),
			Untracked:    f.Untracked,
			SrcKind:      src.kind,
			SrcNamespace: src.namespace,
			SrcWorkload:  src.workload,
			SrcCIDR:      src.cidr,
			DstKind:      dst.kind,
			DstNamespace: dst.namespace,
			DstWorkload:  dst.workload,
			DstCIDR:      dst.cidr,
		},
		FlowPath:      FlowPath{f.Dialled.Service, int32(f.Dialled.Port), f.Zones.Src, f.Zones.Dst},
		FlowTransfer:  transferOf(f),
		SrcPod:        src.pod,
		SrcIP:         src.ip,
		DstPod:        dst.pod,
		DstIP:         dst.ip,
		Rules:         slices.Clone(f.Rules),
		FirstTime:     micros(f.FirstNS),
		LastTime:      micros(f.LastNS),
		FirstRevision: int64(f.FirstRevision),
		LastRevision:  int64(f.LastRevision),
		Count:         int64(f.Count),
	}
	// A recorder has one row for both ends, like a node for a connection within itself.
	isConnection := f.Verdict == flows.Forwarded && f.Request.Protocol == ""
	entersPod := node == recorded.Node && isConnection && dst.kind == kindPod
	if f.Direction == abi.Ingress || entersPod {
		row.Direction = "ingress"
	}
	if f.Verdict != flows.Forwarded {
		row.DropReason = f.Reason.String()
	}
	if f.Spread.Varies&flows.VariesNames == 0 {
		for _, name := range f.DstNames {
			row.DstNames = append(row.DstNames, validUTF8(strings.TrimSuffix(name, ".")))
		}
	}
	row.setProtocol(f)
	if f.Request.Protocol != "" {
		row.setRequest(f)
	} else if f.Verdict != flows.Dropped && (node == recorded.Node || countsHere(f.Direction, src.kind, dst.kind)) {
		row.Connections = row.Count
	}
	if !f.Replies.AtServer { // else the client's node counts them
		row.Answered, row.Refused = int64(f.Replies.Answered.Count), int64(f.Replies.Refused.Count)
		row.Unanswered = int64(f.Replies.Unanswered.Count)
	}
	return row
}

// countsHere chooses one of the ends that record a connection. It prefers the server's, which knows whether the
// connection was let in. But a node records its own ingress only if it has a host policy.
func countsHere(d abi.Direction, srcKind, dstKind string) bool {
	if dstKind == kindPod {
		return d == abi.Ingress
	}
	return d == abi.Egress || srcKind != kindPod
}

func (row *Flow) setProtocol(f *flows.Flow) {
	if f.Protocol == 0 {
		return
	}
	row.Protocol = policy.ProtocolName(f.Protocol)
	first, last := f.Ports()
	if f.Protocol == policy.ProtoICMP || f.Protocol == policy.ProtoICMPv6 {
		if first == last {
			row.ICMPType = new(int32(first))
		}
		return
	}
	if first == last {
		row.Port = int32(first)
	}
	row.MinPort = int32(max(first, min(last, 1))) // 0 would be NULL, and hide the range from BETWEEN
	row.MaxPort = int32(last)
}

func (row *Flow) setRequest(f *flows.Flow) {
	r := &f.Request
	row.Kind = r.Kind()
	if f.Spread.Varies&flows.VariesHost == 0 {
		row.Host = validUTF8(r.Host)
	}
	if r.IsDNS() {
		row.QueryType = r.QueryTypeName()
		row.RCode = r.RCodeName()
	}
	if row.Kind != "http" {
		return
	}
	row.Method = validUTF8(r.Method)
	row.Status = int32(r.Status)
	row.PathPattern = validUTF8(f.PathPattern())
	if f.Spread.Varies&(flows.VariesPath|flows.VariesPathIDs) == 0 {
		row.Path = validUTF8(r.Path)
	}
}

// party is one end of a flow.
type party struct{ kind, namespace, workload, pod, ip, cidr string }

func partyOf(name string, identity uint32, addr netip.Addr, all netip.Prefix, varies bool) party {
	p := party{kind: partyKind(name, identity)}
	p.namespace, p.workload, _ = strings.Cut(workload.NameOf(name), "/")
	if name == "" && all.IsValid() {
		p.cidr = all.String()
	}
	if varies {
		return p
	}
	_, p.pod, _ = strings.Cut(name, "/")
	if addr.IsValid() {
		p.ip = addr.String()
	}
	return p
}

const kindPod = "pod"

func partyKind(name string, identity uint32) string {
	switch {
	case identity == abi.IdentityHost, identity == abi.IdentityRemoteNode:
		return "node"
	case identity == abi.IdentityKubeAPIServer:
		return "kube-apiserver"
	case identity == abi.IdentityOtherCluster, identity >= abi.IdentityFirstRemote:
		return "other-cluster"
	case name != "", identity >= abi.IdentityFirstDynamic:
		return kindPod
	case identity == abi.IdentityWorld, identity == abi.IdentityWorldIPv4, identity == abi.IdentityWorldIPv6:
		return "world"
	}
	return "unknown"
}

func micros(ns int64) int64 { return ns / int64(time.Microsecond) }

// validUTF8 cleans a text that a pod has chosen. DuckDB refuses a whole file for one invalid string.
func validUTF8(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
