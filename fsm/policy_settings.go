package fsm

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// PolicySettings are the settings with which all policies are resolved (ADR 141).
type PolicySettings struct {
	policy.Settings
	// CIDRsAsInCilium says that [CorrectionCIDRsOfNodes] has no effect.
	CIDRsAsInCilium bool
	Revision        log.Revision // 0 if no event has set them

	written *policy.Selector // Ingress as the event has it, without the cluster
}

// PolicySettings returns the current settings.
func (v View) PolicySettings() PolicySettings { return v.tables().currentPolicySettings() }

func (t *tables) currentPolicySettings() PolicySettings {
	x := t.policySettings
	x.BlocksMatchNodes = t.corrected(CorrectionCIDRsOfNodes) && !x.CIDRsAsInCilium
	return x
}

// Event returns the event that gives these settings.
func (x PolicySettings) Event() *eventpb.PolicyConfigured {
	pb := &eventpb.PolicyConfigured{CidrsMatchNodes: x.CIDRsMatchNodes, CidrsAsInCilium: x.CIDRsAsInCilium}
	if x.written != nil {
		pb.Ingress = x.written.PB()
	}
	return pb
}

// String describes the settings for people.
func (x PolicySettings) String() string {
	text := "CIDRs have the default match mode"
	switch {
	case x.CIDRsMatchNodes:
		text = "CIDRs match nodes"
	case x.CIDRsAsInCilium:
		text = "CIDRs match no nodes, as in Cilium"
	}
	if x.written == nil {
		return text + "; no endpoint is the entity ingress"
	}
	return text + "; the entity ingress is " + x.written.String()
}

// NewPolicySettings checks and compiles the settings of a cluster.
func NewPolicySettings(cluster string, pb *eventpb.PolicyConfigured) (PolicySettings, error) {
	x := PolicySettings{Settings: policy.Settings{CIDRsMatchNodes: pb.GetCidrsMatchNodes()}, CIDRsAsInCilium: pb.GetCidrsAsInCilium()}
	if pb.GetIngress() == nil {
		return x, nil
	}
	written, err := policy.CompileSelector(pb.Ingress)
	if err != nil {
		return x, fmt.Errorf("ingress: %w", err)
	}
	if !slices.ContainsFunc(pb.Ingress.Requirements, namesNamespace) {
		return x, errors.New("ingress: names no namespace, so anybody's pod could pose as the controller; require k8s:" + policy.KeyNamespace)
	}
	here, err := policy.CompileSelector(&eventpb.Selector{
		Requirements: append(slices.Clone(pb.Ingress.Requirements), requirement(policy.KeyCluster, cluster)),
	})
	if err != nil {
		return x, fmt.Errorf("ingress: %w", err)
	}
	x.written, x.Ingress = &written, &here
	return x, nil
}

func namesNamespace(r *eventpb.Requirement) bool {
	return r.Key == policy.SourceK8s+":"+policy.KeyNamespace && r.Operator == eventpb.Requirement_IN
}

func (s *State) policyConfigured(c *change, p *eventpb.PolicyConfigured) error {
	next, err := NewPolicySettings(s.cluster, p)
	if err != nil {
		return err
	}
	next.Revision = c.rev
	s.policySettings = next
	s.resolveAll()
	return nil
}

func (x PolicySettings) canon() []byte {
	if x.Revision == 0 {
		return nil
	}
	return append(appendUint(nil, uint64(x.Revision)), x.canonicalText()...)
}

func (x PolicySettings) canonicalText() string {
	mode := fmt.Sprint(x.CIDRsMatchNodes)
	if x.CIDRsAsInCilium {
		mode += ",cilium"
	}
	if x.written == nil {
		return mode
	}
	return mode + " " + x.written.String()
}

func (x PolicySettings) pb() *eventpb.SnapshotPolicySettings {
	return &eventpb.SnapshotPolicySettings{Configured: x.Event(), Revision: uint64(x.Revision)}
}

func (l *loader) policySettings(pb *eventpb.SnapshotPolicySettings) error {
	x, err := NewPolicySettings(l.s.cluster, pb.GetConfigured())
	if err != nil {
		return err
	}
	if err := l.next(sectionPolicySettings, "settings"); err != nil {
		return err
	}
	x.Revision = log.Revision(pb.GetRevision())
	l.s.policySettings = x
	return l.revisions(pb.GetRevision())
}

var policySettingsTable = withOneRow(Table{
	Name:     "policy settings",
	Kind:     "policy-settings",
	Owner:    OwnerReported,
	Events:   []log.Kind{log.KindPolicyConfigured},
	signedAs: "settings",
	records: func(t *tables, write func(*eventpb.SnapshotRecord)) {
		if t.policySettings.Revision != 0 {
			write(&eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_PolicySettings{PolicySettings: t.policySettings.pb()}})
		}
	},
}, oneRow{
	digestName: "policy-settings",
	canon:      func(t *tables) []byte { return t.policySettings.canon() },
	row: func(t *tables) Row {
		return Row{Name: "cluster", Stream: "cluster/policy", Revision: t.policySettings.Revision}
	},
	text:    func(t *tables) string { return t.policySettings.String() },
	message: func(t *tables) proto.Message { return t.policySettings.pb() },
})
