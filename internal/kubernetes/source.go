package kubernetes

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
)

// kind describes how one kind of Kubernetes' objects is copied to the log.
type kind struct {
	name       string
	lister     *cache.ListWatch
	objectType runtime.Object // Go type of the objects; nil: any
	// resource is set for the kinds that decide a pod's policy.
	resource schema.GroupVersionResource
	// optional means that other kinds do not wait for this one's list.
	optional bool
	// mayBeAbsent means that the kind's definition may be missing. Without one, the kind has no objects.
	mayBeAbsent bool
	// off means that the kind is switched off: its objects are not read, and leave the log.
	off bool
	// after names the kinds that must be in the log before this one, however long that takes.
	after []string
	// order sorts the changes, after those that delete; nil: any order.
	order func(a, b *desired) int
	// oneByOne means that a change depends on the one before it, so that each is a group of its own.
	oneByOne bool
	// inSteps means that an object may need several events, so that it is compared again after each.
	inSteps bool
	// onlyEdits means that the objects enter and leave the log by what Kubernetes does with them. Only edits have authors.
	onlyEdits bool
	// isForeign means that the objects are policies of another CNI, and enter the log as notes.
	isForeign bool
	// key returns an object's name in the log; nil: it is the same.
	key func(name string) string
	// read converts an object to what the log should have; nil if the log should not have it.
	read func(object any) *desired
	// namesInLog returns the names of this kind's objects in the log that came from Kubernetes.
	namesInLog func(fsm.View) iter.Seq[string]
	// change returns the event that updates the log for one name; w is nil if the log should not have the
	// object. It returns nil if the log is up to date, and later if the change must wait for something else.
	change func(view fsm.View, name string, w *desired) *eventpb.Event
}

// desired is what the log should have for an object.
type desired struct {
	event    *eventpb.Event // only the payload is set
	object   *reportTarget  // for reports to the user; or nil
	invalid  *invalidPolicy // for an invalid policy that may isolate pods
	headless bool           // for an EndpointSlice: its service has no address
	families []string       // for a Service: "IPv4", "IPv6" or both
	// closesAll is for a Service, and local for a Namespace; see [closesAll] and [localNamespaces].
	closesAll, local bool
	// addresses are the addresses of a pod, a Node or a Service.
	addresses []netip.Addr
	service   fsm.ServiceRef // of a Service or an EndpointSlice
	hostPorts int            // of a pod
	ending    bool           // a pod is terminating
	// created and claim are for [kind.order]; see [claimOf].
	created time.Time
	claim   int
	status  *objectStatus // for the statusWriter; or nil
	// ranVarve says that varve runs on a Node, or has run there.
	ranVarve bool
	ranges   []netip.Prefix // the podCIDRs of a Node
	internal []netip.Addr   // the addresses of a Node that have the type InternalIP
	// awaitsNetwork says that a Node lacks what [Client.NetworkReady] does.
	awaitsNetwork bool
	// refusals is for a recorder.
	refusals int
	// holds is how often the object was held because the log has refused it.
	holds int

	// The source sets these. arrived is when it first got an object with this uid.
	uid     types.UID
	version string
	arrived time.Time
	// trace, stamp and the number of annotations help to find the author of the next version.
	trace       trace
	stamp       string
	annotations int
	written     *eventpb.Listed // what the metadata says about the last write
	// fields has what users have set, as JSON; nil if the object's writes are not recorded.
	fields     []byte
	apiVersion string
}

// source has all objects of one kind, and remembers which of them may differ from the log. The reflector
// updates it, and the follower reads it.
type source struct {
	kind
	view func() fsm.View
	wake func()
	// relistDelay is how long to wait for a second list if many objects are missing in the first.
	relistDelay time.Duration
	ctx         context.Context //nolint:containedctx // the reflector's context, which it does not pass to its store
	// forbidden has the error while varve lacks the rights for a kind that may be absent.
	forbidden atomic.Pointer[error]
	// stamps is nil unless the kind's objects are stamped with users.
	stamps *stamps
	// attempts has the writes that the webhook has seen. It may be nil.
	attempts *attempts

	mu     sync.Mutex
	wants  map[string]*desired
	dirty  map[string]bool
	listed bool
	doubts int    // lists whose missing objects still wait for a second list
	seen   uint64 // number of objects and lists received
	indexes
	// replaced has the earlier versions of objects while a fence needs them; else nil.
	replaced map[string][]string
	// authors has the objects with changes that the log still lacks.
	authors map[string]authors
	// edits has the writes that the log still lacks. It is nil unless they are recorded.
	edits map[string]*pendingEdit
	// found has those of them that a list has brought, with the time after which they have changed.
	found map[string]time.Time
	// listedAfter returns that time for a list; zero if its events are not marked. It may be nil.
	listedAfter func(isFirst bool) time.Time
	// unread has the objects that a watch has brought, until the log lacks nothing that it can take. It is nil unless their next
	// version waits for that.
	unread map[string]chan struct{}
}

// withoutCache makes the reflector get full lists from the API server's database. By default it asks the server's
// cache, which may be incomplete while the server starts.
func withoutCache(l *cache.ListWatch) *cache.ListWatch {
	uncached := *l // others use l meanwhile
	uncached.ListWithContextFunc = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		if options.ResourceVersion == "0" {
			options.ResourceVersion = ""
		}
		return l.ListWithContextFunc(ctx, options)
	}
	return &uncached
}

func newSource(ctx context.Context, k kind, view func() fsm.View, wake func()) *source {
	return &source{
		kind: k, view: view, wake: wake, relistDelay: relistDelay, ctx: ctx,
		wants: map[string]*desired{}, dirty: map[string]bool{}, authors: map[string]authors{},
		found: map[string]time.Time{}, indexes: indexes{podKeys: map[string]int{}, feeds: map[string]*feed{}},
	}
}

var _ cache.ReflectorStore = (*source)(nil)

// nameOf returns "NAMESPACE/NAME", or only the name if the object has no namespace.
func nameOf(object any) (string, error) { return cache.MetaNamespaceKeyFunc(object) }

// keyOf returns the name of an object in the log.
func (s *source) keyOf(object any) (string, error) {
	name, err := nameOf(object)
	if s.key != nil {
		name = s.key(name)
	}
	return name, err
}

// Add implements cache.Store.
func (s *source) Add(object any) error { return s.set(object, watch.Added) }

// Update implements cache.Store.
func (s *source) Update(object any) error { return s.set(object, watch.Modified) }

// Delete implements cache.Store.
func (s *source) Delete(object any) error { return s.set(object, watch.Deleted) }

// Resync implements cache.Store. It does nothing, since changed objects are remembered until the log has
// them.
func (s *source) Resync() error { return nil }

func (s *source) set(object any, how watch.EventType) error {
	name, err := s.keyOf(object)
	if err != nil {
		return err
	}
	s.awaitRead(name)
	var w *desired
	if how != watch.Deleted {
		w = s.convert(object)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen++
	o, _ := object.(metav1.Object) // it has a name
	actor := s.watchedActor(s.wants[name], w, o, how == watch.Added)
	if user := s.attemptedBy(s.wants[name], w, o, how); user != "" && actor != "" {
		actor = author.User(user)
	}
	s.credit(name, actor)
	s.recordWrite(name, s.wants[name], w, how == watch.Added)
	if !s.dirty[name] {
		delete(s.found, name) // the log may have refused that version
	}
	s.put(name, w)
	if s.unread != nil {
		s.unread[name] = make(chan struct{})
	}
	s.wake()
	return nil
}

// awaitRead keeps a version of an object from replacing one that the log still lacks, however long that takes.
func (s *source) awaitRead(name string) {
	s.mu.Lock()
	read := s.unread[name]
	s.mu.Unlock()
	if read != nil {
		select {
		case <-read:
		case <-s.ctx.Done():
		}
	}
}

// convert returns what the log should have for an object, or nil.
func (s *source) convert(object any) *desired {
	w := s.read(object)
	if o, ok := object.(metav1.Object); ok && w != nil {
		w.uid, w.version, w.arrived = o.GetUID(), o.GetResourceVersion(), time.Now()
		annotations := o.GetAnnotations()
		w.trace, w.stamp, w.annotations = traceOf(o), annotations[stampAnnotation], len(annotations)
		w.written = lastWrite(o)
		if s.edits != nil {
			w.apiVersion, w.fields = userFields(o)
		}
	}
	return w
}

// put sets or deletes an object. The caller must hold the lock.
func (s *source) put(name string, w *desired) {
	if s.replaced != nil {
		s.replaced[name] = append(s.replaced[name], s.versionOf(name))
	}
	if old := s.wants[name]; old != nil && w != nil && old.uid == w.uid {
		w.arrived = old.arrived
		if w.object == nil && old.object != nil && proto.Equal(old.event, w.event) {
			w.object = old.object // its finding still holds
		}
	}
	s.index(name, s.wants[name], w)
	if w == nil {
		delete(s.wants, name)
	} else {
		s.wants[name] = w
	}
	s.dirty[name] = true
}

// Replace sets all objects to those in a full list. Objects that are in the log but not in the list are
// removed, unless too many are missing (see relistOneIn).
func (s *source) Replace(objects []any, _ string) error {
	wants := make(map[string]*desired, len(objects))
	creators := make(map[string]string, len(objects))
	unwanted := map[string]bool{}
	for _, object := range objects {
		name, err := s.keyOf(object)
		if err != nil {
			return err
		}
		c, err := s.convertListed(object)
		if err != nil {
			return err
		}
		if c.want != nil {
			c.want.arrived = time.Now()
			wants[name], creators[name] = c.want, c.creator
		} else {
			unwanted[name] = true
		}
	}
	view := s.view()
	var gone []string
	inLog := map[string]bool{}
	for name := range s.namesInLog(view) {
		inLog[name] = true
		if wants[name] == nil {
			gone = append(gone, name)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.authors {
		if wants[name] == nil {
			delete(s.authors, name)
		}
	}
	var after time.Time
	if s.listedAfter != nil {
		after = s.listedAfter(!s.listed)
	}
	find := func(name string) {
		if _, earlier := s.found[name]; !earlier && !after.IsZero() {
			s.found[name] = after
		}
	}
	for _, name := range gone {
		s.credit(name, s.anonymous())
		s.recordWrite(name, s.wants[name], nil, false)
		find(name)
		if unwanted[name] {
			s.dirty[name] = true
		}
	}
	gone = slices.DeleteFunc(gone, func(name string) bool { return unwanted[name] })
	for name, w := range wants {
		find(name)
		s.credit(name, s.listedActor(s.wants[name], w, creators[name], inLog[name]))
		s.recordWrite(name, s.wants[name], w, s.listed && !inLog[name])
	}
	for name, old := range s.wants {
		s.index(name, old, nil)
	}
	s.wants, s.listed, s.seen = wants, true, s.seen+1
	for name, w := range wants {
		s.index(name, nil, w)
		s.put(name, w)
	}
	if known := len(inLog); len(gone)*relistOneIn > known && (len(gone) > fewMissing || len(gone) == known) {
		s.doubts++
		go s.confirmMissing(gone)
	} else {
		for _, name := range gone {
			s.dirty[name] = true
		}
	}
	s.wake()
	return nil
}

// If a list would remove more than one in relistOneIn objects, the API server may have lost its data, may
// still be starting, or may belong to another cluster. So these objects are removed only if another list
// after relistDelay says the same. A few of several are ordinary deletions, also in a small cluster.
const (
	fewMissing  = 2
	relistOneIn = 10
	relistDelay = time.Minute
)

// each calls fn for all objects that the log should have.
func (s *source) each(fn func(name string, w *desired)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rowvisits.Add(len(s.wants))
	for name, w := range s.wants {
		fn(name, w)
	}
}

// wanted returns what the log should have of an object; nil if there is none.
func (s *source) wanted(name string) *desired {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wants[name]
}

// changes returns how many objects and lists the source has received.
func (s *source) changes() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen
}

// confirmMissing gets a second list, and removes the objects that are also missing there.
func (s *source) confirmMissing(gone []string) {
	for timing.Sleep(s.ctx, s.relistDelay) {
		list, err := s.lister.ListWithContext(s.ctx, metav1.ListOptions{})
		if s.mayBeAbsent && apierrors.IsNotFound(err) {
			list, err = &metav1.List{}, nil
		}
		if err != nil {
			continue
		}
		there := map[string]bool{}
		err = meta.EachListItem(list, func(object runtime.Object) error {
			name, err := s.keyOf(object)
			there[name] = true
			return err
		})
		if err != nil {
			continue
		}
		s.mu.Lock()
		s.doubts--
		for _, name := range gone {
			if !there[name] && s.wants[name] == nil {
				s.dirty[name] = true
			}
		}
		s.mu.Unlock()
		s.wake()
		return
	}
}

// markDirty marks objects to be compared with the log again.
func (s *source) markDirty(names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		s.dirty[name] = true
	}
	s.wake()
}

// ready tells whether the first list has arrived.
func (s *source) ready() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listed
}

// change is an event for the log, with the object from which it comes.
type change struct {
	*eventpb.Event
	source *source
	name   string
	want   *desired
	actor  string // "" if no write of the object has caused the event
	// listedAfter is zero unless a list has brought the change.
	listedAfter time.Time
	edit        *eventpb.ObjectEdit // nil: the writes are not known
}

// deferred means that a change must wait. It is never appended.
var deferred = &eventpb.Event{}

// take returns up to most changes that the log needs, and marks their objects as up to date. If a change
// cannot be appended, the caller must call requeue.
func (s *source) take(most int) (changes []change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	view := s.view()
	var waiting []string
	for name := range s.dirtyInOrder() {
		if len(changes) == most || s.oneByOne && len(changes) == 1 {
			break
		}
		delete(s.dirty, name)
		s.touch(name)
		w, actor := s.wants[name], s.takeActor(name)
		switch e := s.change(view, name, w); {
		case e == deferred:
			waiting = append(waiting, name)
		case e != nil:
			changes = append(changes, change{e, s, name, w, actor, s.found[name], s.takeEdit(name)})
		default:
			delete(s.found, name)
			s.settle(name, w)
			s.settleEdit(name, w)
			if w != nil && w.object != nil {
				w.object.report()
			}
		}
	}
	if len(s.dirty) == 0 {
		s.dirty = map[string]bool{} // a loop over a map takes as long as when the map was largest
	}
	for _, name := range waiting {
		s.dirty[name] = true
	}
	if len(changes) == 0 {
		for _, read := range s.unread {
			close(read)
		}
		clear(s.unread)
	}
	return changes
}

// dirtyInOrder yields the names that may differ from the log. The caller must hold the lock.
func (s *source) dirtyInOrder() iter.Seq[string] {
	if s.order == nil {
		return maps.Keys(s.dirty)
	}
	return slices.Values(slices.SortedFunc(maps.Keys(s.dirty), func(x, y string) int {
		switch a, b := s.wants[x], s.wants[y]; {
		case a != nil && b != nil:
			return cmp.Or(s.order(a, b), strings.Compare(x, y))
		case a != nil:
			return 1
		case b != nil:
			return -1
		}
		return strings.Compare(x, y)
	}))
}

// requeue makes take return a change again.
func (c change) requeue() {
	c.source.mu.Lock()
	defer c.source.mu.Unlock()
	c.source.dirty[c.name] = true
}
