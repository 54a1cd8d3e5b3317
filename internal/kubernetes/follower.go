package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Log has the methods of the log that a Follower needs.
type Log interface {
	log.Appender
	View() fsm.View
}

// Follower appends the changes of pods, namespaces, policies and services in Kubernetes to the log.
type Follower struct {
	Client        *Client
	Log           Log
	Cluster, Node string
	// Authority and Addresses are published for new nodes, which need them to join; see Client.PublishJoinInfo.
	// Without an Authority nothing is published.
	Authority string
	Addresses func() []string
	// Members returns the sorted names of the nodes that replicate the log with Raft; nil: only this one does.
	Members func() []string
	// BlocksMatchPods makes an ipBlock of a NetworkPolicy also select pods whose addresses are in it.
	BlocksMatchPods bool
	// Connects says that varve, and not another CNI plugin, connects the pods.
	Connects bool
	// PodRanges says that pods get their addresses from the podCIDRs of their Node.
	PodRanges bool
	// RecordUsers makes users the authors of changes, while the chart's admission policy for that is installed.
	RecordUsers bool
	// WriteEndpoints keeps a CiliumEndpoint for each pod that has an endpoint.
	WriteEndpoints bool
	// Silent returns the nodes that have not answered for a long time.
	Silent func(context.Context) []string
	// Joining, if set, gets a function that reports whether an address is of a Node that has not joined yet.
	Joining func(isJoining func(netip.Addr) bool)
	// Fits returns an error if the maps cannot hold the rules of some more policies. It may be nil.
	Fits func(fsm.View, []*policy.Policy) error
	// InForce waits until a revision is in force on a node. If it is nil, policies get no condition Enforced.
	InForce func(context.Context, *fsm.Node, log.Revision) error
	// AllowsFamily reports whether the settings let pods have the IP family of an address. If it is nil, no node gains a family.
	AllowsFamily func(netip.Addr) bool
	// Edge says whether pools, L2 policies and the objects of BGP are read.
	Edge   VIPSettings
	Logger *slog.Logger

	blocks        map[string]block // the ipBlocks of NetworkPolicies in the log, by label
	lostNode      bool             // a recorder has removed a node with its endpoints, and its pods may remain
	blocksCurrent bool             // whether blocks is up to date with the log's policies

	selected   selectedLabels // the labels of single pods that the log's policies need
	selectedAt time.Time      // when selected was computed

	outer   map[string]outerNode // by name; nil until the Nodes are listed
	outerAt time.Time            // when outer was computed

	held map[string]heldChange // by heldKey
	cut  cutLabels
	kept keptGroups
	// reduced has the [policy.Ref] of each policy that is in the log without its rules with secrets.
	reduced sync.Map

	noted   map[string]sentNote // by stream
	joining map[string]bool     // the Nodes that were not in the log, and whose agents have not said yet that the network is ready

	fence *fence // nil: new pods do not wait
	local localNamespaces

	namespaceSource *source // for the UID of kube-system

	stamps *stamps // nil without RecordUsers
	sight  *sight  // nil unless it is a recorder
	// These are for a recorder. inner has the addresses that Cilium has given each node.
	dialect            recorded.CNIProfile
	inner              map[string][]netip.Addr
	recordedNodeSource *source

	endpointFindings atomic.Pointer[[]finding] // about CiliumEndpoints; may be nil

	caughtUp map[string]bool // the kinds that the last catchUp has brought into the log, or may not read

	uncertain atomic.Bool // an append has failed, so the View may lack events of this follower
}

// Run follows Kubernetes while no other node does, until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	var listing sync.WaitGroup
	defer listing.Wait()
	listing.Go(func() { f.keepVotersListed(ctx) })
	e := elector{Client: f.Client, name: followerLease, gone: f.hasLeft}
	e.whileLeading(ctx, f.Node, f.Logger, func(ctx context.Context) {
		f.Logger.Info("this node follows Kubernetes for the cluster")
		f.follow(ctx)
		f.Logger.Info("this node no longer follows Kubernetes")
	})
}

const (
	// batch is the largest number of events in a group.
	batch = 256
	// retryAfter is how long to wait if the log does not accept events.
	retryAfter = time.Second
	// listTimeout is how long the objects of one kind wait at most for the lists of the kinds before it.
	listTimeout = 30 * time.Second
)

// errSuperseded is returned when another node has begun to follow Kubernetes.
var errSuperseded = errors.New("another node follows Kubernetes now")

// follow copies the state of Kubernetes and then all changes to the log, until ctx ends.
func (f *Follower) follow(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	policies, err := f.Client.installDefinitions(ctx)
	if err != nil {
		f.Logger.Error("cannot install the definitions of Cilium's policies; such policies work only if somebody else installs the definitions", "error", err)
	}
	if f.Authority != "" {
		running.Go(func() { f.Client.PublishJoinInfo(ctx, f.Authority, f.Addresses, f.Logger) })
	}
	running.Go(func() { f.completeDefinitions(ctx) })
	if err := f.confirmView(ctx); err != nil {
		if ctx.Err() == nil {
			f.Logger.Warn("this node may lack changes of the cluster, so it lets another one follow Kubernetes", "error", err)
		}
		return
	}
	reports := newReporter(f.Client, f.Logger)
	running.Go(func() { reports.run(ctx) })
	c := f.watchKinds(ctx, &running, f.kinds(policies, reports))
	pods := sourceNamed(c.sources, podsName)
	running.Go(func() {
		f.write(ctx, sourceNamed(c.sources, servicesResource.Resource), sourceNamed(c.sources, slicesResource.Resource))
	})
	running.Go(func() { f.writeEndpoints(ctx, pods) })
	if f.Connects {
		running.Go(func() { f.restartUnmanaged(ctx, pods) })
	}
	if f.Joining != nil {
		f.Joining(func(a netip.Addr) bool {
			return ctx.Err() == nil && isOfNewNode(a, sourceNamed(c.sources, nodesName), f.Log.View())
		})
	}
	running.Go(func() { f.removeGone(ctx, sourceNamed(c.sources, nodesName), c.epoch) })
	running.Go(func() { f.survey(ctx, c, reports) })
	statuses := f.newStatusWriter(c.sources)
	running.Go(func() { statuses.run(ctx) })
	running.Go(func() { statuses.enforcement.run(ctx) })
	f.fence = f.newFence(c.listing.sources, c.wake)
	running.Go(func() { f.fence.run(ctx) })
	c.run(ctx, func(_ time.Time, err error) { statuses.afterCatchUp(err) })
}

// confirmView waits until the View has all committed events. An object that equals its row in a stale View would count
// as done, and would not be compared again.
func (f *Follower) confirmView(ctx context.Context) error {
	l, ok := f.Log.(catchup.Log)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchup.Timeout)
	defer cancel()
	return l.CatchUp(ctx)
}

// catchUp appends events until the log and Kubernetes agree. It handles the kinds in order: each one waits
// until the lists of the earlier ones have arrived, unless that takes too long (impatient).
func (f *Follower) catchUp(ctx context.Context, sources []*source, epoch uint64, impatient bool) error {
	if f.uncertain.Swap(false) {
		if err := f.confirmView(ctx); err != nil {
			f.uncertain.Store(true)
			return err
		}
	}
	f.release(time.Now())
	if err := f.relabelCut(ctx, nil, sources, epoch); err != nil {
		return err
	}
	f.findOuterNodes(sources)
	f.caughtUp = map[string]bool{}
	policiesAppended := f.fence.prepare()
	for _, s := range sources {
		if !f.mayGoOn(s) {
			continue
		}
		if !s.ready() {
			f.caughtUp[s.name] = s.forbidden.Load() != nil
			if impatient || s.optional || s.forbidden.Load() != nil {
				continue
			}
			return nil
		}
		if s.name == servicesResource.Resource {
			f.findLocalNamespaces(sources)
		}
		if s.name == podsName {
			policiesAppended()
			f.findSelected(s)
		}
		if s.name == podsName && f.lostNode {
			s.each(func(name string, _ *desired) { s.dirty[name] = true })
			f.lostNode = false
		}
		if s.name == podsName && !f.blocksCurrent {
			f.findBlocks(s)
			f.blocksCurrent = true
		}
		for {
			changes := s.take(batch)
			if len(changes) == 0 {
				break
			}
			changes = f.admitted(changes)
			if err := f.relabelCut(ctx, changes, sources, epoch); err != nil {
				return err
			}
			if err := f.labelPods(ctx, changes, sources, epoch); errors.Is(err, errPodsUnknown) {
				return nil // the list wakes the follower
			} else if err != nil {
				return err
			}
			if err := f.append(ctx, changes, epoch); err != nil {
				return err
			}
		}
		f.caughtUp[s.name] = true
	}
	return nil
}

// append appends the changes as one group. If the log refuses one of them, it appends the others. A group
// that is too large is split, and so is one with an object that older nodes cannot read.
func (f *Follower) append(ctx context.Context, changes []change, epoch uint64) error {
	defer func() {
		for _, c := range changes {
			c.touch()
		}
	}()
	events := make([]*eventpb.Event, len(changes))
	for i, c := range changes {
		e := c.Event
		if e.Actor.GetRole() != eventpb.Role_ROLE_NODE {
			e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: cmp.Or(c.actor, author.Nobody)}
			e.Origin = &eventpb.Origin{Cluster: f.Cluster, Node: f.Node}
		}
		if e.GetNote() == nil || c.source.isForeign {
			f.markLate(c)
		}
		e.Epoch = epoch
		f.attachEdit(c)
		var err error
		if e.Stream, err = log.StreamOf(e); err != nil {
			f.refused(changes[i], err.Error()) // the name is not valid in the log
			return f.append(ctx, slices.Delete(slices.Clone(changes), i, i+1), epoch)
		}
		events[i] = e
	}
	if len(events) == 0 {
		return nil
	}
	results, err := f.Log.Append(ctx, events...)
	unreadable := isUnreadable(err) && slices.ContainsFunc(changes, mayBeHeld)
	switch tooLarge, half := errors.Is(err, log.ErrTooLarge), len(changes)/2; {
	case tooLarge && half == 0:
		f.refused(changes[0], err.Error())
		return nil
	case unreadable && half == 0:
		f.hold(changes[0], reasonWaiting, fmt.Errorf("this version waits until the upgrade is finished: %w", err))
		return nil
	case tooLarge, unreadable:
		return errors.Join(f.append(ctx, changes[:half], epoch), f.append(ctx, changes[half:], epoch))
	case err != nil:
		for _, c := range changes {
			c.requeue()
		}
		f.uncertain.Store(true)
		return err
	}
	bad := slices.IndexFunc(results, func(r log.Result) bool { return r.Outcome != log.OutcomeApplied && r.Outcome != log.OutcomeAborted })
	switch {
	case bad < 0:
		for _, c := range changes {
			if c.GetPolicySet() != nil || c.GetPolicyDeleted() != nil {
				f.blocksCurrent = false
			}
			if c.want != nil && c.want.object != nil {
				c.want.object.report()
			}
			if c.GetNodeLabelled() != nil || c.source.inSteps {
				c.requeue() // a node's ranges may differ too
			}
			if c.GetNodeLeft() != nil && c.source.inSteps {
				f.lostNode = true
			}
			if c.want != nil && c.GetBackendsDeleted() != nil {
				c.requeue() // this slice now belongs to another service, so it is compared again
			} else {
				c.appended()
				c.editAppended()
			}
		}
		return nil
	case f.Log.View().Epoch() > epoch:
		return errSuperseded
	}
	f.refused(changes[bad], results[bad].Reason)
	return f.append(ctx, slices.Delete(slices.Clone(changes), bad, bad+1), epoch)
}

// maxRefusals is how often a recorder states a fact again.
const maxRefusals = 3

func (f *Follower) refused(c change, reason string) {
	if set := c.GetEdgeSet(); set != nil && f.Log.View().CheckVIPConfig(set) != nil {
		c.requeue() // the conflict has come up since the comparison; the next one reports it
		return
	}
	if c.Actor.GetRole() == eventpb.Role_ROLE_NODE && (c.want == nil || c.want.refusals < maxRefusals) {
		if c.want != nil {
			c.want.refusals++
		}
		c.requeue() // another change of its group may have taken the address
		return
	}
	if _, plain := plainKinds[c.source.name]; plain && mayBeHeld(c) {
		f.hold(c, reasonInvalid, errors.New("varve cannot serve this version: "+reason))
		return
	}
	f.Logger.Warn("the log refuses an object of Kubernetes", "kind", c.source.name, "name", c.name, "reason", reason)
	if c.want != nil && c.want.object != nil {
		if c.GetServiceSet() != nil && c.want.object.invalid == "" {
			c.requeue() // the next comparison closes its previous version
		}
		c.want.object.markInvalid(reason)
		c.want.object.report()
	}
}

// kinds returns all kinds of objects that are copied, in the order in which they are appended to a new log.
func (f *Follower) kinds(policies []policyKind, reports *reporter) []kind {
	out := []kind{f.namespaces()}
	for _, p := range policies {
		out = append(out, f.policies(p, reports))
	}
	out = append(out, f.services(reports), f.slices(reports), f.exports(), f.nodes())
	return append(append(out, f.edgeKinds(reports)...), f.pods())
}

var namespacesResource = corev1.SchemeGroupVersion.WithResource("namespaces")

func (f *Follower) namespaces() kind {
	return kind{
		name: "namespaces", resource: namespacesResource, objectType: &corev1.Namespace{},
		lister: cache.NewListWatchFromClient(f.Client.core, "namespaces", "", fields.Everything()),
		read: func(object any) *desired {
			n, ok := object.(*corev1.Namespace)
			if !ok {
				return nil
			}
			return &desired{local: isLocal(n), event: &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: n.Name, Labels: n.Labels}}}}
		},
		namesInLog: names(fsm.View.Namespaces, func(n *fsm.Namespace) (string, bool) { return n.Name, true }),
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			old, ok := view.Namespace(name)
			w = f.fitLabels(view, namespacesResource.Resource, name, w)
			switch {
			case w == nil && ok:
				for range view.EndpointsIn(name) {
					return deferred // nodes must first delete its endpoints
				}
				return &eventpb.Event{Payload: &eventpb.Event_NamespaceDeleted{NamespaceDeleted: &eventpb.NamespaceDeleted{Name: name}}}
			case w == nil || ok && sameLabels(w.event.GetNamespaceSet().Labels, old.Labels):
				return nil
			}
			return payload(w)
		},
	}
}

// sameLabels compares the labels of a namespace. It ignores the label with the name, which every namespace in
// the log has.
func sameLabels(want, have map[string]string) bool {
	if want[corev1.LabelMetadataName] != "" {
		return maps.Equal(want, have)
	}
	have = maps.Clone(have)
	delete(have, corev1.LabelMetadataName)
	return maps.Equal(want, have)
}

// podsName is the name of the last kind. Pods come last, so that the policies that select them are in the log
// before.
const podsName = "pods"

func (f *Follower) pods() kind {
	return kind{
		name: podsName, onlyEdits: true, objectType: &corev1.Pod{}, lister: cache.NewListWatchFromClient(f.Client.core, "pods", "", fields.Everything()),
		read: func(object any) *desired {
			p, ok := object.(*corev1.Pod)
			if !ok {
				return nil
			}
			set := workloadOf(p)
			if set == nil {
				return nil
			}
			return &desired{
				event:     &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: set}},
				addresses: addressesOf(p),
				ending:    p.DeletionTimestamp != nil,
				hostPorts: hostPortsOf(p),
			}
		},
		namesInLog: names(fsm.View.Workloads, func(w *fsm.Workload) (string, bool) { return w.Ref.String(), true }),
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			namespace, pod, _ := strings.Cut(name, "/")
			old, ok := view.Workload(fsm.EndpointRef{Namespace: namespace, Name: pod})
			w = f.fitLabels(view, podsName, name, w)
			switch {
			case w == nil && ok:
				return &eventpb.Event{Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{
					Ref: &eventpb.EndpointRef{Namespace: namespace, Name: pod}, Uid: old.UID,
				}}}
			case w == nil:
				return nil
			case (!ok || old.UID != w.event.GetWorkloadSet().Uid) && (f.holdsNamespace(namespace) || f.fence != nil && f.fence.holds(w)):
				return deferred
			}
			if e := f.withSelectedLabels(f.withBlockLabels(w)); !ok || !old.Matches(e.GetWorkloadSet()) {
				return e
			}
			return nil
		},
	}
}

type policyKind struct {
	kind     policy.Kind
	resource schema.GroupVersionResource
}

// policyKinds are the kinds of policies, and before them the groups of address ranges that policies can name.
var policyKinds = []policyKind{
	{policy.KindCiliumCIDRGroup, schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumcidrgroups"}},
	{policy.KindNetworkPolicy, schema.GroupVersionResource{Group: "networking.k8s.io", Version: "v1", Resource: "networkpolicies"}},
	{policy.KindCiliumNetworkPolicy, schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumnetworkpolicies"}},
	{policy.KindCiliumClusterwideNetworkPolicy, schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumclusterwidenetworkpolicies"}},
	{policy.KindClusterNetworkPolicy, clusterPolicies},
	{policy.KindAdminNetworkPolicy, schema.GroupVersionResource{Group: tierGroup, Version: "v1alpha1", Resource: "adminnetworkpolicies"}},
	{policy.KindBaselineAdminNetworkPolicy, schema.GroupVersionResource{Group: tierGroup, Version: "v1alpha1", Resource: "baselineadminnetworkpolicies"}},
}

func (f *Follower) policies(p policyKind, reports *reporter) kind {
	began := time.Now()
	mayIsolate := f.sight == nil && p.kind != policy.KindCiliumCIDRGroup && !policy.KindTiered(p.kind) // a recorder's CNI does not
	refOf := func(name string) policy.Ref {
		ref := policy.Ref{Kind: p.kind, Name: name}
		if namespace, name, ok := strings.Cut(name, "/"); ok {
			ref.Namespace, ref.Name = namespace, name
		}
		return ref
	}
	return kind{
		name: p.resource.Resource, resource: p.resource, lister: f.Client.lister(p.resource), mayBeAbsent: p.resource.Group == tierGroup,
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			w := &desired{object: reports.object(p.resource, o)}
			ref := policy.Ref{Kind: p.kind, Namespace: o.GetNamespace(), Name: o.GetName()}
			w.object.isPolicy = true
			if status := statusOf(p.resource, o); f.InForce != nil && p.kind != policy.KindNetworkPolicy && !status.isOnAllNodes() {
				w.status = status
			}
			w.object.inLog = func() bool { _, ok := f.Log.View().Policy(ref); return ok }
			parsed, err := policyOf(o, f.Cluster)
			if err != nil {
				w.object.markInvalid(err.Error())
				if mayIsolate {
					w.invalid = newInvalidPolicy(o, ref, w.object, f.Cluster, began)
					w.object.explain = func(why string) string { return w.invalid.message(f.Log.View(), why) }
				}
				return w
			}
			set, warnings := parsed.Policy.Set, parsed.Warnings
			w.object.changes = parsed.Changes
			w.object.doubts, warnings = doubtsAbout(set, warnings, f.Cluster)
			if f.BlocksMatchPods && p.kind == policy.KindNetworkPolicy {
				selectPods(set, f.Cluster)
			}
			w.object.warn(warnings)
			w.event = &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}}
			return w
		},
		namesInLog: names(fsm.View.Policies, func(x *fsm.Policy) (string, bool) {
			ref := x.Policy.Ref
			return strings.TrimPrefix(ref.Namespace+"/"+ref.Name, "/"), ref.Kind == p.kind && x.Set.Uid != ""
		}),
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			ref := refOf(name)
			old, ok := view.Policy(ref)
			switch {
			case w == nil && ok && old.Set.Uid != "" && !f.keepsGroup(view, old.Policy):
				return &eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: old.Set.Ref}}}
			case w != nil && w.invalid != nil:
				return w.invalid.change(view)
			case w == nil, w.event == nil:
				return nil // an invalid policy does not replace the old version
			case ok && f.outer == nil && hasNodePeers(w.event.GetPolicySet()):
				return deferred // it would lose the addresses of outer nodes
			}
			admitted := admittedPolicy(view, w.event.GetPolicySet())
			if admitted != w.event.GetPolicySet() {
				f.reduced.Store(ref, nil)
			}
			set := policy.StoredPolicy(f.withOuterNodes(admitted))
			if ok && f.keepsVersion(old.Set, set) {
				return nil
			}
			return &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}}
		},
	}
}

// payload returns a new event with the wanted payload. w.event itself may still be in use.
func payload(w *desired) *eventpb.Event { return &eventpb.Event{Payload: w.event.Payload} }

// names returns the names of the rows in a View that pick accepts.
func names[T any](rows func(fsm.View) iter.Seq[*T], pick func(*T) (string, bool)) func(fsm.View) iter.Seq[string] {
	return func(view fsm.View) iter.Seq[string] {
		return func(yield func(string) bool) {
			for row := range rows(view) {
				if name, ok := pick(row); ok && !yield(name) {
					return
				}
			}
		}
	}
}
