package audit

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// An event of a node has all its settings. This file compares them with the earlier ones.

// changesNode reports whether events of a kind have settings or labels of a node.
func changesNode(kind log.Kind) bool {
	return kind == log.KindNodeJoined || kind == log.KindNodeUpdated || kind == log.KindNodeLabelled
}

// nodeSettings follows the settings and labels of nodes through the events after a View.
type nodeSettings struct {
	view  fsm.View
	nodes map[string]*describedNode // nil for a node that has left
}

type describedNode struct {
	joined             *eventpb.NodeJoined
	orchestratorLabels map[string]string
}

func newNodeSettings(view fsm.View) *nodeSettings {
	return &nodeSettings{view: view, nodes: map[string]*describedNode{}}
}

// follow returns what an applied event changes in a member of the cluster, with the old and the new values, or "".
func (s *nodeSettings) follow(e *eventpb.Event) string {
	name := subjectOf(e.Stream)
	var changes []string
	switch p := e.Payload.(type) {
	case *eventpb.Event_NodeLeft:
		s.nodes[name] = nil
	case *eventpb.Event_NodeJoined:
		changes = s.describe(name, p.NodeJoined)
	case *eventpb.Event_NodeUpdated:
		if n := s.node(name); n != nil {
			next := proto.CloneOf(n.joined)
			next.Addresses = p.NodeUpdated.Addresses
			next.KubeApiserver = p.NodeUpdated.KubeApiserver
			next.PolicyAuditMode = p.NodeUpdated.PolicyAuditMode
			changes = s.describe(name, next)
		}
	case *eventpb.Event_NodeLabelled:
		if n := s.node(name); n != nil && len(n.orchestratorLabels) > 0 {
			changes = changedPairs("the label ", n.orchestratorLabels, p.NodeLabelled.Labels)
			n.orchestratorLabels = p.NodeLabelled.Labels
		} else if n != nil {
			n.orchestratorLabels = p.NodeLabelled.Labels
		}
	}
	if len(changes) == 0 {
		return ""
	}
	return fmt.Sprintf("node %s %s", name, strings.Join(changes, ", "))
}

func (s *nodeSettings) node(name string) *describedNode {
	if _, known := s.nodes[name]; known {
		return s.nodes[name]
	}
	if n, ok := s.view.Node(name); ok && !n.Left {
		s.nodes[name] = &describedNode{n.Event(), n.OrchestratorLabels}
	}
	return s.nodes[name]
}

func (s *nodeSettings) describe(name string, is *eventpb.NodeJoined) []string {
	n := s.node(name)
	if n == nil {
		s.nodes[name] = &describedNode{joined: is}
		return nil
	}
	was := n.joined
	n.joined = is
	changes := slices.Concat(changedPairs("", settingsOf(was, is), settingsOf(is, was)), changedPairs("the label ", was.Labels, is.Labels))
	if before, after := addresses(was.Addresses), addresses(is.Addresses); before != after {
		changes = append(changes, fmt.Sprintf("changes its addresses from %s to %s", before, after))
	}
	return changes
}

// settingsOf returns the values of a node's flags. It leaves out those that another description of the node cannot have.
func settingsOf(j, other *eventpb.NodeJoined) map[string]string {
	all := map[string]string{
		"policy-audit-mode": strconv.FormatBool(j.PolicyAuditMode),
		"enable-policy":     cmp.Or(j.EnablePolicy, "default"),
		"kube-apiserver":    strconv.FormatBool(j.KubeApiserver),
		"zone":              j.Zone,
		"version":           j.Version,
	}
	if j.LbMode != vip.ModeNone && other.LbMode != vip.ModeNone {
		all["bpf-lb-mode"] = cmp.Or(j.LbMode, vip.ModeSNAT)
	}
	for _, setting := range j.Settings {
		if flag, value, _ := strings.Cut(setting, "="); len(other.Settings) > 0 { // an earlier release records none
			all[flag] = value
		}
	}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

// changedPairs describes the differences between two maps, by key.
func changedPairs(what string, was, is map[string]string) (changes []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(is))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		before, had := was[key]
		after, has := is[key]
		switch {
		case !had:
			changes = append(changes, fmt.Sprintf("gets %s%s=%s", what, key, after))
		case !has:
			changes = append(changes, fmt.Sprintf("loses %s%s=%s", what, key, before))
		case before != after:
			changes = append(changes, fmt.Sprintf("changes %s%s=%s to %[2]s=%[4]s", what, key, before, after))
		}
	}
	return changes
}

// nodeChanges has what events of nodes have changed, since each needs an earlier state. A stored one is never edited.
type nodeChanges map[log.Revision]string

const maxNodeChanges = 1024

// nodeChange is [nodeSettings.follow] for one event. It returns "" if the earlier state cannot be computed.
func (a *Auditor) nodeChange(ctx context.Context, revision log.Revision, e *eventpb.Event) string {
	known := *cmp.Or(a.nodeChanges.Load(), new(nodeChanges))
	if text, ok := known[revision]; ok {
		return text
	}
	view, err := a.Past.View(ctx, revision-1)
	if err != nil {
		return ""
	}
	next := nodeChanges{revision: newNodeSettings(view).follow(e)}
	if len(known) < maxNodeChanges {
		maps.Copy(next, known)
	}
	a.nodeChanges.Store(&next)
	return next[revision]
}
