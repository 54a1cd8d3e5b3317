package sqltable

import (
	"strings"

	"github.com/varve-net/varve/internal/flows"
)

// maxHourBytes limits the rows that [Hours] holds. Beyond it, an hour gets several rows for equal flows.
const maxHourBytes = 2 << 20

// Hours sums up one node's flows by hour and workloads. They may be details or summaries.
type Hours struct {
	Node string
	// Emit gets the finished rows, and may keep them.
	Emit func([]Flow) error

	rows  []Flow
	index map[hourKey]int // in rows
	bytes int
}

type hourKey struct {
	FlowGroup
	FlowPath
	isTransfer   bool
	rules, names string
	icmpType     int32 // -1: none
}

// Add adds a flow. Flows should come in the order of time.
// Volume and stalls get rows of their own, so that they do not change the times and the pods of the others.
func (h *Hours) Add(f *flows.Flow) error {
	rest, transfer := f.Split()
	if rest != nil {
		connections := *rest
		connections.Zones = flows.Zones{} // as in a summary
		if err := h.add(&connections, false); err != nil {
			return err
		}
	}
	if transfer == nil {
		return nil
	}
	counted := *transfer
	counted.Volume, counted.Replies.Stalled = transfer.Summand()
	if !counted.Volume.Known() && counted.Replies.Stalled.Count == 0 {
		return nil
	}
	return h.add(&counted, true)
}

func (h *Hours) add(f *flows.Flow, isTransfer bool) error {
	row := flowRow(h.Node, f)
	// Small hours are emitted together, since each message of the API is a whole file.
	isNewHour := len(h.rows) > 0 && row.Hour > h.rows[len(h.rows)-1].Hour
	if h.bytes > maxHourBytes || (isNewHour && h.bytes > maxHourBytes/2) {
		if err := h.Flush(); err != nil {
			return err
		}
	}
	key := hourKey{row.FlowGroup, row.FlowPath, isTransfer, strings.Join(row.Rules, "\n"), strings.Join(row.DstNames, "\n"), -1}
	if row.ICMPType != nil {
		key.icmpType = *row.ICMPType
	}
	if i, ok := h.index[key]; ok {
		h.rows[i].merge(&row)
		return nil
	}
	if h.index == nil {
		h.index = map[hourKey]int{}
	}
	h.index[key] = len(h.rows)
	h.rows = append(h.rows, row)
	h.bytes += row.size()
	return nil
}

// Flush emits the rows that are left.
func (h *Hours) Flush() error {
	rows := h.rows
	*h = Hours{Node: h.Node, Emit: h.Emit}
	if len(rows) == 0 {
		return nil
	}
	return h.Emit(rows)
}

func (row *Flow) merge(other *Flow) {
	row.SrcPod = ifEqual(row.SrcPod, other.SrcPod)
	row.SrcIP = ifEqual(row.SrcIP, other.SrcIP)
	row.DstPod = ifEqual(row.DstPod, other.DstPod)
	row.DstIP = ifEqual(row.DstIP, other.DstIP)
	row.FirstTime = min(row.FirstTime, other.FirstTime)
	row.LastTime = max(row.LastTime, other.LastTime)
	row.FirstRevision = min(row.FirstRevision, other.FirstRevision)
	row.LastRevision = max(row.LastRevision, other.LastRevision)
	row.Count += other.Count
	row.Connections += other.Connections
	row.Answered += other.Answered
	row.Refused += other.Refused
	row.Unanswered += other.Unanswered
	row.add(&other.FlowTransfer)
}

func ifEqual(a, b string) string {
	if a != b {
		return ""
	}
	return a
}

// size estimates the bytes of a row.
func (row *Flow) size() int { return rowBytes + len(row.Host) + len(row.Path) + len(row.PathPattern) }
