package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Correction is a corrected rule by which the state or the tables follow from the events. It
// holds from the revision that enables it. Records before that revision replay by the old
// rule, so they keep their digests (ADR 63). The value is the number of its field in
// [eventpb.Corrections].
type Correction uint8

// The corrections. [Correction.Rule] says what each one means.
const (
	CorrectionSelectedBackends Correction = iota + 1
	CorrectionUncheckedBackends
	CorrectionServiceAddresses
	CorrectionAPIServerBackends
	CorrectionForgottenStreams
	CorrectionExactPeers
	CorrectionL7WithoutIsolation
	CorrectionServiceLimits
	CorrectionDirectServerReturn
	CorrectionPoolsAroundNodes
	CorrectionOtherProtocols
	CorrectionManyLabels
	CorrectionFloatingHostPorts
	CorrectionSearchDomains
	CorrectionCIDRsOfNodes
	CorrectionStrictHostFirewall
	CorrectionDeniedGroups
	CorrectionLaggingNodes
	CorrectionClusterAPIServer

	correctionsEnd
)

// correctionRules describes each Correction for people.
var correctionRules = [correctionsEnd]string{
	CorrectionSelectedBackends:  "a service with a selector has exactly the endpoints that match",
	CorrectionUncheckedBackends: "a backend counts as failed only while a health check asks it",
	CorrectionServiceAddresses:  "services have no addresses in the ranges of other clusters",
	CorrectionAPIServerBackends: "the entity kube-apiserver covers the backends of the service default/kubernetes",
	CorrectionForgottenStreams:  "an expected revision is rejected for a stream of notes that the state may have forgotten",
	CorrectionExactPeers: "a selector of endpoints matches only endpoints, " +
		"a node is itself at all its addresses, and policies for nodes know the containers of other nodes",
	CorrectionL7WithoutIsolation: "rules for requests and DNS names refuse nothing on an endpoint that no policy isolates",
	CorrectionServiceLimits:      "annotations limit where a service is served and to whom, and source ranges cover external IPs",
	CorrectionDirectServerReturn: "the mode of a node and the annotation of a service can ask for direct server return",
	CorrectionPoolsAroundNodes: "a pool may contain the addresses of nodes and their gateways, and leaves them out; " +
		"a service keeps an address that it had first",
	CorrectionOtherProtocols:    "protocols without ports, such as GRE, ESP and VRRP, pass for endpoints that no policy selects",
	CorrectionManyLabels:        "nodes, namespaces, endpoints and services may have thousands of labels",
	CorrectionFloatingHostPorts: "a node translates the host ports of another one only at addresses that cannot move",
	CorrectionSearchDomains:     "a denied search domain does not keep a client from resolving an allowed name",
	CorrectionCIDRsOfNodes:      "the CIDRs of deny rules and ipBlocks match the nodes in them",
	CorrectionStrictHostFirewall: "policies for nodes also hold for a node's own containers, its open connections, " +
		"and strangers at the cluster's ports",
	CorrectionDeniedGroups:     "a CIDR group cannot be deleted while a deny rule needs it",
	CorrectionLaggingNodes:     "the leader notes which nodes enforce an older revision",
	CorrectionClusterAPIServer: "the entity cluster and the label reserved:kube-apiserver cover an API server outside the nodes",
}

// repair corrects what the old rule has left in the state.
func (s *State) repair(c *change, x Correction) {
	switch x {
	case CorrectionSelectedBackends:
		for service := range all(s.services) {
			s.selectAll(c, service)
			s.forgetUnchecked(c, service.Ref)
		}
	case CorrectionUncheckedBackends:
		for _, l := range slices.Collect(all(s.lists)) {
			s.forgetUnchecked(c, l.ServiceRef())
		}
	case CorrectionAPIServerBackends, CorrectionClusterAPIServer:
		s.resolveAPIServer(apiService)
	case CorrectionForgottenStreams:
		s.assumeForgotten(c)
	case CorrectionPoolsAroundNodes:
		s.yieldToNodes(c)
	case CorrectionCIDRsOfNodes:
		s.resolveAll()
	default: // the rule is applied when the state is read
	}
}

// Corrections returns all corrections that this version knows, the oldest first.
func Corrections() []Correction {
	var known []Correction
	for x := Correction(1); x < correctionsEnd; x++ {
		known = append(known, x)
	}
	return known
}

// CorrectionsIn returns the corrections that a message names, the oldest first.
func CorrectionsIn(m *eventpb.Corrections) []Correction {
	var named []Correction
	for _, x := range Corrections() {
		if m.ProtoReflect().Has(x.field()) {
			named = append(named, x)
		}
	}
	return named
}

// NameCorrections returns the message that names some corrections.
func NameCorrections(named ...Correction) *eventpb.Corrections {
	m := new(eventpb.Corrections)
	for _, x := range named {
		m.ProtoReflect().Set(x.field(), protoreflect.ValueOfBool(true))
	}
	return m
}

// ParseCorrection returns the correction with a name, such as "selected-backends".
func ParseCorrection(name string) (Correction, error) {
	for _, x := range Corrections() {
		if x.String() == name {
			return x, nil
		}
	}
	return 0, fmt.Errorf("%.100q is no correction; `varve cluster corrections` lists them", name)
}

func (x Correction) field() protoreflect.FieldDescriptor {
	return (*eventpb.Corrections)(nil).ProtoReflect().Descriptor().Fields().ByNumber(protoreflect.FieldNumber(x))
}

// String returns the name, such as "selected-backends".
func (x Correction) String() string {
	if f := x.field(); f != nil {
		return strings.ReplaceAll(string(f.Name()), "_", "-")
	}
	return fmt.Sprintf("correction %d", uint8(x))
}

// Rule says in one sentence what holds with one of [Corrections].
func (x Correction) Rule() string { return correctionRules[x] }

// CorrectedAt returns the revision that enabled one of [Corrections]; 0 if the old rule holds.
func (v View) CorrectedAt(x Correction) log.Revision { return v.tables().correctedAt[x] }

// Corrected reports whether one of [Corrections] holds.
func (v View) Corrected(x Correction) bool { return v.tables().corrected(x) }

func (t *tables) corrected(x Correction) bool { return t.correctedAt[x] != 0 }

// MissingCorrections returns the corrections of this version that do not hold yet; nil if all do.
func (v View) MissingCorrections() *eventpb.Corrections {
	missing := slices.DeleteFunc(Corrections(), v.Corrected)
	if len(missing) == 0 {
		return nil
	}
	return NameCorrections(missing...)
}

// correctionsEnabled enables corrections. Those that hold already keep their revision.
func (s *State) correctionsEnabled(c *change, p *eventpb.CorrectionsEnabled) error {
	named := CorrectionsIn(p.Corrections)
	if len(named) == 0 {
		return errors.New("corrections: none is set; name at least one")
	}
	if p.UnlessWider {
		named = slices.DeleteFunc(named, s.mayWiden)
	}
	s.enable(c, named)
	return nil
}

// mayWiden is the test of the field unless_wider. No leader sets that field any more, but stored events have it.
func (t *tables) mayWiden(x Correction) bool {
	for p := range all(t.policies) {
		switch {
		case x == CorrectionExactPeers && policy.NeedsOldPeers(p.Policy),
			x == CorrectionL7WithoutIsolation && policy.IsolationWidens(p.Policy),
			x == CorrectionFloatingHostPorts && tree(t.hostPorts).Len() > 0:
			return true
		}
	}
	return false
}

// SimulateCorrection enables a correction that the log lacks. Call it only on an Excerpt, and do not call Fold afterwards.
func (s *State) SimulateCorrection(x Correction) {
	c := &change{rev: s.revision + 1, now: s.timeNS, authorized: true, folded: true}
	s.begin(c.rev)
	s.revision = c.rev
	s.enable(c, []Correction{x})
}

func (s *State) enable(c *change, named []Correction) {
	for _, x := range named {
		if !s.corrected(x) {
			s.correctedAt[x] = c.rev
			s.repair(c, x)
			s.after = c.rev // any row may mean something else now, so the journal cannot name the changes
			for kind := range s.notedOf {
				s.notedOf[kind]++
			}
		}
	}
}

// correctedAt has the revision that enabled each Correction, or 0.
type correctedAt [correctionsEnd]log.Revision

// canon returns the bytes for digests; nil if no correction holds, as in older logs.
func (at *correctedAt) canon() (b []byte) {
	for x, revision := range at {
		if revision != 0 {
			b = appendUint(appendUint(b, uint64(x)), uint64(revision))
		}
	}
	return b
}

func (at *correctedAt) pb() (out []*eventpb.SnapshotCorrection) {
	for x, revision := range at {
		if revision != 0 {
			out = append(out, &eventpb.SnapshotCorrection{Number: uint32(x), Revision: uint64(revision)})
		}
	}
	return out
}

func (l *loader) corrections(enabled []*eventpb.SnapshotCorrection) error {
	previous := uint32(0)
	for _, x := range enabled {
		if x.Number >= uint32(correctionsEnd) {
			return fmt.Errorf("correction %d, but this version knows only %d: %w", x.Number, correctionsEnd-1, log.ErrUpgradeNeeded)
		}
		if x.Number <= previous || l.revisions(x.Revision) != nil {
			return corruptf("correction %d of revision %d: it is out of order, or the log has no such revision", x.Number, x.Revision)
		}
		previous, l.s.correctedAt[x.Number] = x.Number, log.Revision(x.Revision)
	}
	return nil
}
