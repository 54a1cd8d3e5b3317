package kubernetes

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/reduce"
)

// invalidPolicy decides what stands in for an invalid policy (ADR 158).
type invalidPolicy struct {
	ref        policy.Ref
	generation int64
	isolation  *eventpb.PolicySet // nil if no selector is readable
	// inherited says that this version was invalid before varve isolated pods for that.
	inherited bool
}

// The message of the condition Valid remembers whether a version is inherited, since Cilium's CRDs keep no other field.
const (
	inheritedMessage = "it isolates no further pods until it is changed, since it was invalid before varve did that"
	generationFormat = " (generation %d)"
)

var namesGeneration = regexp.MustCompile(` \(generation \d+\)$`)

// newInvalidPolicy reads an invalid policy. since is when this follower began.
func newInvalidPolicy(o *unstructured.Unstructured, ref policy.Ref, target *reportTarget, cluster string, since time.Time) *invalidPolicy {
	p := &invalidPolicy{ref: ref, generation: o.GetGeneration(), isolation: isolationOf(o, cluster)}
	switch {
	case ref.Kind == policy.KindNetworkPolicy: // it has no status
		p.inherited = lastWrite(o).WrittenUnixNs < since.Truncate(time.Second).UnixNano()
	case namesGeneration.MatchString(target.message):
		sameVersion := strings.HasSuffix(target.message, fmt.Sprintf(generationFormat, p.generation))
		p.inherited = sameVersion && strings.HasPrefix(target.message, inheritedMessage)
	default: // an earlier release or Cilium has written the condition, if there is one
		p.inherited = target.status == "False" && (target.reason == reasonInvalid || target.reason == "")
	}
	return p
}

// isolationOf returns the stand-in for an invalid policy; nil if it has no readable selector.
func isolationOf(o *unstructured.Unstructured, cluster string) *eventpb.PolicySet {
	text, err := policyManifest(o)
	if err != nil {
		return nil // policyOf reports it
	}
	set := reduce.Isolate(text, policy.Options{Cluster: cluster})
	if set != nil {
		set.Uid = string(o.GetUID())
	}
	return set
}

// change returns the event that isolates the policy's pods; nil if the log needs none.
func (p *invalidPolicy) change(view fsm.View) *eventpb.Event {
	next := p.next(view)
	if next == nil || p.isSpared(view) {
		return nil
	}
	return &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: next}}
}

// next returns the last valid version, with the isolation for each selector that it lacks; nil if the log has just that.
func (p *invalidPolicy) next(view fsm.View) *eventpb.PolicySet {
	old, ok := view.Policy(p.ref)
	if !ok || p.isolation == nil {
		return p.isolation
	}
	next := p.isolation
	if valid := slices.DeleteFunc(slices.Clone(old.Set.Specs), reduce.IsIsolation); len(valid) > 0 {
		needless := func(s *eventpb.PolicySpec) bool {
			selectsSame := func(v *eventpb.PolicySpec) bool { return !v.SelectsNodes && proto.Equal(v.Subject, s.Subject) }
			return p.ref.Kind == policy.KindNetworkPolicy || slices.ContainsFunc(valid, selectsSame) // that kind has only one spec
		}
		next = proto.CloneOf(old.Set)
		next.Specs = append(valid, slices.DeleteFunc(slices.Clone(p.isolation.Specs), needless)...)
	}
	if proto.Equal(next, old.Set) {
		return nil
	}
	return next
}

// isSpared reports whether the isolation waits for a change of the policy, because it would cut traffic that works.
func (p *invalidPolicy) isSpared(view fsm.View) bool {
	next := p.next(view)
	if !p.inherited || next == nil {
		return false
	}
	compiled, err := policy.CompileStored(next)
	if err != nil {
		return false // the log refuses it, and says why
	}
	for e := range view.Endpoints() {
		id, ok := view.Identity(e.Identity)
		for i := range compiled.Specs {
			if ok && reduce.IsIsolation(next.Specs[i]) && compiled.Specs[i].Selects(id.Labels) {
				return true
			}
		}
	}
	return false
}

// message puts what is in force before the reason why the policy is invalid.
func (p *invalidPolicy) message(view fsm.View, why string) string {
	effect := "not in force"
	old, ok := view.Policy(p.ref)
	switch {
	case p.isSpared(view):
		effect = inheritedMessage
	case !ok:
	case !slices.ContainsFunc(old.Set.Specs, reduce.IsIsolation):
		effect = "the previous version stays in force"
	case reduce.IsIsolation(old.Set.Specs[0]):
		effect = "it isolates its pods, and allows nothing"
	default:
		effect = "the previous version stays in force, and the further pods of this one are isolated"
	}
	return effect + ": " + why + fmt.Sprintf(generationFormat, p.generation)
}
