// Package upgrade keeps a cluster readable for the previous release, until its upgrade is finished (ADR 123).
package upgrade

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/eventpb"
)

// DefaultFinishAfter is the time from the last node's upgrade until the leader finishes the upgrade.
const DefaultFinishAfter = 7 * 24 * time.Hour

// The end of an upgrade is a time in ns since 1970, or one of these.
const (
	EndUnknown = 0
	EndManual  = -1 // the leader does not finish the upgrade by itself
)

// Status describes the upgrade of a cluster to one version. If it is finished, only Version is set.
type Status struct {
	Version       string
	Unfinished    bool
	Previous      string            // the release that can take over again
	OtherVersions map[string]string // of the nodes that do not have Version, by name
	Features      []string          // the fields of events that wait
	Corrections   []string          // the corrections that wait
}

// Of returns the status of the upgrade to this binary, which has a version.
func Of(view fsm.View, version string) Status {
	l := limitAt(view)
	others := OtherVersions(view, version)
	if len(l.waiting) == 0 && len(others) == 0 && view.FinishedUpgrade().Version == version {
		return Status{Version: version}
	}
	s := Status{Version: version, Unfinished: true, Previous: previous(view), OtherVersions: others}
	seen := map[protoreflect.FullName]bool{}
	for _, watched := range l.watched {
		for _, field := range l.waitingIn(watched, seen) {
			switch name := nameOf(field); {
			case messageOf(field) == "Corrections":
				s.Corrections = append(s.Corrections, fsm.Correction(field.Number()).String())
			case name != "Event.upgrade_finished" && name != "NodeJoined.vocabulary": // these two are the finish itself
				s.Features = append(s.Features, name)
			}
		}
	}
	return s
}

func previous(view fsm.View) string { return cmp.Or(view.FinishedUpgrade().Version, baseRelease) }

// OtherVersions returns the versions of the nodes that do not have a version, by name.
func OtherVersions(view fsm.View, version string) map[string]string {
	nodes, known := unlike.Load(version)
	if !known {
		differs := func(n *fsm.Node) bool { return !recorded.LacksAgent(n) && n.ServerID != "" && n.Version != version }
		nodes, _ = unlike.LoadOrStore(version, index.Nodes(differs))
	}
	others := map[string]string{}
	for _, n := range nodes.(*index.Index[fsm.Node]).In(view) {
		others[n.Name] = n.Version
	}
	return others
}

// unlike has, by version, an index of the nodes that have another one. Callers ask only for the version of their binary.
var unlike sync.Map

// namedNodes is how many nodes [ListNodes] names.
const namedNodes = 5

// ListNodes returns the result of [OtherVersions] for people: "n1 (v1.2.0), n2 (v1.2.0)".
func ListNodes(versions map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		if len(list) == namedNodes {
			list = append(list, fmt.Sprintf("%d more", len(versions)-namedNodes))
			break
		}
		list = append(list, fmt.Sprintf("%s (%s)", name, cmp.Or(versions[name], "unknown")))
	}
	return strings.Join(list, ", ")
}

// Finish returns the event that finishes the upgrade to this binary. It conflicts with another finish after the view.
func Finish(view fsm.View, version string) *eventpb.Event {
	finished := &eventpb.UpgradeFinished{Version: version, Vocabulary: Vocabulary()}
	return &eventpb.Event{
		ExpectedRevision: new(uint64(view.FinishedUpgrade().Revision)),
		Payload:          &eventpb.Event_UpgradeFinished{UpgradeFinished: finished},
	}
}
