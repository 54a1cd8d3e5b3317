package gitops

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in applyplan*.go computes the one change that makes a state equal to a folder of manifests (ADR 139).

// The actions of an object.
const (
	Created    = "created"
	Configured = "configured"
	Unchanged  = "unchanged"
	Deleted    = "deleted"
	Kept       = "kept"
)

// ApplyOptions of [NewApplyPlan].
type ApplyOptions struct {
	Set string
	// IsSource says that Set names the folder itself. Shared is the set of applies that name none.
	IsSource        bool
	Shared          string
	Prune, TakeOver bool
	// Kubernetes says that the cluster follows Kubernetes, which would overwrite its own objects.
	Kubernetes bool
	// Permit returns an error if the caller may not set an object, or delete it if it has no value.
	Permit func(*eventpb.Object) error
	NowNS  int64
}

// ApplyPlan says what an apply does.
type ApplyPlan struct {
	// Plan has the changes, also those that change only the sets of an object.
	restore.Plan
	// Objects has those of the folder and of the set, sorted by stream.
	Objects  []*varvev1.AppliedObject
	Warnings []*varvev1.PolicyWarning

	options ApplyOptions
	have    fsm.View
	folder  *ApplyFolder
}

// NewApplyPlan compares a folder with a state. The errors are joined.
func NewApplyPlan(have fsm.View, folder *ApplyFolder, options ApplyOptions) (*ApplyPlan, error) {
	if len(folder.Objects) == 0 {
		return nil, errors.New("the files have no object that varve applies; name a folder with policies, Services or Namespaces")
	}
	p := &ApplyPlan{Warnings: slices.Clone(folder.Warnings), options: options, have: have, folder: folder}
	var errs []error
	for _, stream := range slices.Sorted(maps.Keys(folder.Objects)) {
		errs = append(errs, p.apply(folder.Objects[stream]))
	}
	sets := map[string]bool{}
	for o := range have.Objects() {
		for _, set := range o.Sets {
			sets[set] = true
		}
		if slices.Contains(o.Sets, options.Set) && folder.Objects[o.Stream] == nil {
			errs = append(errs, p.prune(o))
		}
	}
	if options.Prune && options.IsSource && !options.TakeOver {
		errs = append(errs, p.checkFormerSets(sets[options.Set]))
	}
	isNew := len(sets) > 0 && !sets[options.Set]
	if options.Prune && isNew && !options.IsSource {
		p.Warnings = append(p.Warnings, &varvev1.PolicyWarning{
			Problem: "the set " + options.Set + " is new, so --prune finds nothing to delete",
			Remedy:  "if this folder has had a set before, name it with --set: " + phrase.List(slices.Sorted(maps.Keys(sets)), 5),
		})
	}
	slices.SortFunc(p.Objects, func(a, b *varvev1.AppliedObject) int { return strings.Compare(a.Stream, b.Stream) })
	return p, firstErrors(errs)
}

func (p *ApplyPlan) apply(w *WrittenObject) error {
	result := &varvev1.AppliedObject{Stream: w.Stream, Action: Unchanged, Source: w.Source, Line: uint32(w.Line)}
	p.Objects = append(p.Objects, result)
	have := p.have.Object(w.Kind, w.Stream)
	if isInForce(p.have, have, w.Object) {
		p.adopt(w, have)
		return nil
	}
	next := nextValue(have, w.Object, p.options.NowNS)
	if next != nil {
		next.Sets = p.joined(w, have.GetSets())
	}
	change := restore.Change{From: have, To: next}
	if err := p.refusal(change); err != nil {
		if have == nil && len(w.GetNamespace().GetLabels()) == 1 { // each namespace has its name as a label anyway
			return nil
		}
		return fmt.Errorf("%s:%d: %w", w.Source, w.Line, err)
	}
	if others := p.otherSets(have.GetSets()); len(others) > 0 && !p.options.TakeOver {
		p.warn(w, "it is also in the set "+phrase.List(others, 3)+", whose next apply may change it back",
			"keep it in one folder; --take-over ends the other memberships")
	}
	result.Action = Configured
	if have == nil {
		result.Action = Created
	}
	p.Changes = append(p.Changes, change)
	return nil
}

// adopt puts an unchanged object into the set, unless it is somebody else's. have may be nil.
func (p *ApplyPlan) adopt(w *WrittenObject, have *eventpb.Object) {
	if have == nil {
		return
	}
	change := restore.Change{From: have, To: withSets(have, p.joined(w, have.Sets))}
	if !slices.Equal(have.Sets, change.To.Sets) && p.refusal(change) == nil {
		p.Changes = append(p.Changes, change)
	}
}

// prune plans an object of the set that the folder does not have.
func (p *ApplyPlan) prune(have *eventpb.Object) error {
	result := &varvev1.AppliedObject{Stream: have.Stream, Action: Kept}
	p.Objects = append(p.Objects, result)
	others := p.otherSets(have.Sets)
	change := restore.Change{From: have, To: withSets(have, others)}
	switch {
	case !p.options.Prune:
		result.Reason = "the files do not have it; --prune deletes it"
		return nil
	case p.isOfKubernetes(have):
		result.Reason = "Kubernetes manages it now"
	case len(others) > 0:
		result.Reason = "it is also in the set " + phrase.List(others, 3)
	default:
		result.Action = Deleted
		change.To = nil
	}
	if err := p.permit(change); err != nil {
		return fmt.Errorf("the set %s has %s, which the files lack; give --set a name of your own: %w", p.options.Set, have.Stream, err)
	}
	p.Changes = append(p.Changes, change)
	return nil
}

func (p *ApplyPlan) refusal(c restore.Change) error {
	if p.isOfKubernetes(c.From) || p.isOfKubernetes(c.To) {
		return fmt.Errorf("%s: Kubernetes manages it in this cluster; apply it with kubectl, and take it out of this folder", c.Object().Stream)
	}
	if labels := c.To.GetNodeLabels(); labels != nil {
		if n, ok := p.have.Node(labels.Name); !ok || n.Left {
			return fmt.Errorf("%s: is not in the cluster; let it join first, or take it out of this folder", c.To.Stream)
		}
	}
	return p.permit(c)
}

func (p *ApplyPlan) permit(c restore.Change) error {
	return p.options.Permit(&eventpb.Object{Kind: c.Object().Kind, Stream: c.Object().Stream, Value: c.To.GetValue()})
}

func (p *ApplyPlan) isOfKubernetes(o *eventpb.Object) bool {
	return p.options.Kubernetes && restore.OfKubernetes(p.have, o)
}

// joined returns the sets of an object of the folder.
func (p *ApplyPlan) joined(w *WrittenObject, sets []string) []string {
	if w.Protected {
		return nil
	}
	if p.options.TakeOver {
		sets = nil
	}
	return slices.Sorted(slices.Values(append(p.otherSets(sets), p.options.Set)))
}

// otherSets returns the sets that keep an object for somebody else.
func (p *ApplyPlan) otherSets(sets []string) []string {
	return slices.DeleteFunc(slices.Clone(sets), func(set string) bool { return set == p.options.Set || p.supersedes(set) })
}

func withSets(o *eventpb.Object, sets []string) *eventpb.Object {
	return &eventpb.Object{Kind: o.Kind, Stream: o.Stream, Value: o.Value, SharesWith: o.SharesWith, Sets: sets}
}

func (p *ApplyPlan) warn(w *WrittenObject, problem, remedy string) {
	p.Warnings = append(p.Warnings, &varvev1.PolicyWarning{
		Source:  w.Source,
		Line:    uint32(w.Line),
		Path:    w.Stream,
		Problem: problem,
		Remedy:  remedy,
	})
}

// changed returns the objects of the folder that get another value.
func (p *ApplyPlan) changed() (all []*WrittenObject) {
	for _, o := range p.Objects {
		if o.Action == Created || o.Action == Configured {
			all = append(all, p.folder.Objects[o.Stream])
		}
	}
	return all
}

// Policies returns the policies that are created or configured.
func (p *ApplyPlan) Policies() (policies []*policy.Policy) {
	for _, w := range p.changed() {
		if w.Policy != nil {
			policies = append(policies, w.Policy)
		}
	}
	return policies
}

// Unmanaged returns the streams of the objects that no apply would change or delete. A delegate gets those of its scope.
func (p *ApplyPlan) Unmanaged() (streams []string) {
	for o := range p.have.Objects() {
		isManaged := len(o.Sets) > 0 || p.folder.Objects[o.Stream] != nil || p.isOfKubernetes(o)
		// No manifest gives these, and each namespace has its name as a label anyway.
		isGiven := o.GetSettings() != nil || o.GetCluster() != nil || len(o.GetNamespace().GetLabels()) == 1
		if !isManaged && !isGiven && p.permit(restore.Change{From: o}) == nil {
			streams = append(streams, o.Stream)
		}
	}
	slices.Sort(streams)
	return streams
}

// Set returns the set that the objects join.
func (p *ApplyPlan) Set() string { return p.options.Set }

// Values returns the objects that get another value, and without a value those that are deleted. They are sorted by stream.
// withUnchanged adds the other policies of the folder.
func (p *ApplyPlan) Values(withUnchanged bool) (all []*eventpb.Object) {
	changes := map[string]restore.Change{}
	for _, c := range p.Changes {
		changes[c.Object().Stream] = c
	}
	for _, o := range p.Objects {
		switch c := changes[o.Stream]; {
		case o.Action == Unchanged && withUnchanged && p.folder.Objects[o.Stream].Policy != nil:
			all = append(all, p.folder.Objects[o.Stream].Object)
		case o.Action != Unchanged && o.Action != Kept:
			all = append(all, &eventpb.Object{Kind: c.Object().Kind, Stream: o.Stream, Value: c.To.GetValue(), SharesWith: c.To.GetSharesWith()})
		}
	}
	return all
}

// Locate adds the file and line to a reason for which the log rejects the plan. Such a reason begins with a stream.
func (p *ApplyPlan) Locate(reason string) error {
	stream, _, _ := strings.Cut(reason, ": ")
	if w := p.folder.Objects[stream]; w != nil {
		return w.errorf("%s", reason)
	}
	return errors.New(reason)
}

// Review checks the state that the plan gives, and adds warnings about it.
func (p *ApplyPlan) Review(after fsm.View) error {
	var errs []error
	for _, w := range p.changed() {
		switch v := w.Value.(type) {
		case *eventpb.Object_Export:
			ref := fsm.ServiceRef{Namespace: v.Export.Ref.Namespace, Name: v.Export.Ref.Name}
			if _, _, problem := clusterset.Describe(after, &fsm.Export{Ref: ref}); problem != "" {
				errs = append(errs, w.errorf("service %s cannot be exported: %s", ref, problem))
			}
		case *eventpb.Object_Service:
			if err := service.CheckLimits(after, v.Service.Set); err != nil {
				errs = append(errs, w.errorf("%v", err))
			}
			p.reviewService(after, w, v.Service.Set)
		case *eventpb.Object_Edge:
			for _, doubt := range vip.Doubts(v.Edge) {
				p.warn(w, doubt, "")
			}
		}
	}
	for _, text := range p.Plan.Warnings(p.have, after, after) {
		p.Warnings = append(p.Warnings, &varvev1.PolicyWarning{Problem: text})
	}
	p.warnOfLostVIPs(after)
	return firstErrors(errs)
}

func (p *ApplyPlan) reviewService(after fsm.View, w *WrittenObject, set *eventpb.ServiceSet) {
	for _, text := range service.TargetPortWarnings(after, set) {
		p.Warnings = append(p.Warnings, &varvev1.PolicyWarning{Source: w.Source, Line: uint32(w.Line), Problem: text})
	}
	x, _ := after.Service(fsm.ServiceRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name})
	if why := service.PendingReason(x); why != "" {
		p.warn(w, "it lacks an address: "+why, "")
	}
}

// warnOfLostVIPs also names services outside the folder: a changed or pruned pool takes their addresses.
func (p *ApplyPlan) warnOfLostVIPs(after fsm.View) {
	for before := range p.have.Services() {
		x, stays := after.Service(before.Ref)
		for _, address := range before.LoadBalancerIPs {
			if stays && !slices.Contains(x.LoadBalancerIPs, address) {
				p.Warnings = append(p.Warnings, &varvev1.PolicyWarning{
					Path:    "service/" + x.Ref.String(),
					Problem: "it loses its VIP " + address.String(),
				})
			}
		}
	}
}
