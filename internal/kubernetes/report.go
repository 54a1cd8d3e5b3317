package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

// The status condition in which `kubectl get cnp` shows whether a policy is in force, the same as Cilium's.
const (
	conditionValid = "Valid"
	messageValid   = "Policy validation succeeded"
)

// The reasons of the condition, and of the Event, if an object is not in force as it is written.
const (
	reasonInvalid  = "Invalid"
	reasonReduced  = "PartlyEnforced"
	reasonWaiting  = "Waiting"
	reasonTooLarge = "TooLarge"
)

// reporter writes the results of changes into the status and the events of Kubernetes' objects, where users
// look for them. It writes only differences, and never delays the log. The zero reporter writes nothing.
type reporter struct {
	client *Client
	logger *slog.Logger
	awake  chan struct{}
	// retryAfter is the pause after an Event could not be created.
	retryAfter time.Duration

	mu      sync.Mutex
	waiting map[string]func(context.Context) error // by object; a newer report replaces an older one
}

// aboutEvent begins the key of an Event in waiting.
const aboutEvent = "event "

func newReporter(c *Client, logger *slog.Logger) *reporter {
	return &reporter{
		client: c, logger: logger, awake: make(chan struct{}, 1), retryAfter: foreignEvery,
		waiting: map[string]func(context.Context) error{},
	}
}

func (r *reporter) enqueue(about string, write func(context.Context) error) {
	if r.client == nil {
		return
	}
	r.mu.Lock()
	r.waiting[about] = write
	r.mu.Unlock()
	timing.Wake(r.awake)
}

func (r *reporter) run(ctx context.Context) {
	var retry <-chan time.Time
	failed := map[string]func(context.Context) error{} // only Events: a status may be out of date by then
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.awake:
		case <-retry:
			for about, write := range failed {
				r.enqueue(about, write)
			}
			clear(failed)
			retry = nil
		}
		r.mu.Lock()
		writes := r.waiting
		r.waiting = map[string]func(context.Context) error{}
		r.mu.Unlock()
		for about, write := range writes {
			err := write(ctx)
			if err == nil || errors.IsNotFound(err) || ctx.Err() != nil {
				continue
			}
			r.logger.Warn("cannot write the status of an object to Kubernetes", "object", about, "error", err)
			isFinal := errors.IsForbidden(err) || errors.IsInvalid(err)
			if strings.HasPrefix(about, aboutEvent) && !isFinal {
				failed[about] = write
			}
		}
		if len(failed) > 0 && retry == nil {
			retry = time.After(r.retryAfter)
		}
	}
}

// reportTarget is an object whose status is written to Kubernetes.
type reportTarget struct {
	*reporter
	resource schema.GroupVersionResource
	ref      corev1.ObjectReference
	// status, reason and message are the object's current condition.
	status, reason, message string
	// conditions are all that an object of tierGroup has, and generation is that of its spec.
	conditions []metav1.Condition
	generation int64

	isPolicy       bool
	inLog          func() bool // whether the log has some version of the object; nil: not known
	invalid        string      // why the object does not enter the log, or ""
	changes        []string    // how a policy was reduced
	doubts         []doubt     // about the selectors of a policy
	withoutAddress time.Time   // since when a load balancer has no address, or zero
	// explain takes the place of inLog for a policy that may isolate pods although it is invalid. It completes the message.
	explain func(why string) string
	// onCondition gets the condition Valid of an object whose status the statusWriter writes.
	onCondition func(metav1.Condition)
	// finding is what report has found; nil if the object is in force as it is written.
	finding atomic.Pointer[finding]
}

func (r *reporter) object(resource schema.GroupVersionResource, o *unstructured.Unstructured) *reportTarget {
	x := &reportTarget{reporter: r, resource: resource, ref: corev1.ObjectReference{
		APIVersion: o.GetAPIVersion(), Kind: o.GetKind(), Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID(), ResourceVersion: o.GetResourceVersion(),
	}}
	if resource.Group == tierGroup {
		x.conditions, x.generation = conditionsOf(o), o.GetGeneration()
		return x
	}
	conditions, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions") // a missing field is fine
	for _, c := range conditions {
		if c, ok := c.(map[string]any); ok && c["type"] == conditionValid {
			x.status, _ = c["status"].(string)
			x.reason, _ = c["reason"].(string)
			x.message, _ = c["message"].(string)
		}
	}
	return x
}

// markInvalid notes why an object does not enter the log.
func (o *reportTarget) markInvalid(why string) { o.invalid = why }

// report says what is in force. The log must have all that it will get of this version of the object. The
// survey creates the Event.
func (o *reportTarget) report() {
	switch {
	case o.invalid != "" && o.isPolicy:
		o.reportAbsent(problemInvalid, reasonInvalid, o.invalid)
	case o.invalid != "":
		o.reportAbsent(problemRefused, reasonInvalid, o.invalid)
	case len(o.changes) > 0:
		message := "in force only in part; it isolates as it says, and its other rules hold: "
		if o.resource.Group == tierGroup {
			message = "in force only in part; its other rules hold: "
		}
		message += strings.Join(o.changes, "\n")
		o.finding.Store(&finding{problemReduced, o.ref, message})
		o.condition(metav1.ConditionFalse, reasonReduced, message)
	case o.resource.Group == tierGroup:
		o.finding.Store(nil)
		o.condition(metav1.ConditionTrue, reasonInForce, messageInForce)
	default:
		o.finding.Store(nil)
		o.condition(metav1.ConditionTrue, "", messageValid)
	}
}

// reportHeld says why a valid object is not in the log. It returns false if it has said the same before.
func (o *reportTarget) reportHeld(reason, why string) (isNew bool) {
	p, before := problemWaiting, o.finding.Load()
	switch reason {
	case reasonTooLarge:
		p = problemTooLarge
	case reasonInvalid:
		p = problemRefused
	}
	o.reportAbsent(p, reason, why)
	return before == nil || before.problem != p
}

// reportAbsent says why this version of the object is not in the log.
func (o *reportTarget) reportAbsent(p problem, reason, why string) {
	switch { // this comes first, since the end of a long message is cut off
	case o.explain != nil:
		why = o.explain(why)
	case o.inLog == nil:
	case o.inLog():
		why = "the previous version stays in force: " + why
	default:
		why = "not in force: " + why
	}
	o.finding.Store(&finding{p, o.ref, why})
	o.condition(metav1.ConditionFalse, reason, why)
}

func (o *reportTarget) warn(warnings []policy.Warning) {
	for _, w := range warnings {
		o.event("Warning", w.String())
	}
}

// condition sets the condition Valid, for kinds that have it. NetworkPolicy does not.
func (o *reportTarget) condition(status metav1.ConditionStatus, reason, message string) {
	if o.onCondition != nil {
		o.onCondition(metav1.Condition{Status: status, Reason: reason, Message: message})
		return
	}
	if o.resource.Group == tierGroup {
		o.setCondition(metav1.Condition{Type: conditionValid, Status: status, Reason: reason, Message: message})
		return
	}
	if o.resource.Group != "cilium.io" || o.status == string(status) && o.message == message {
		return
	}
	o.status, o.message = string(status), message
	o.enqueue("status "+string(o.ref.UID), func(ctx context.Context) error {
		body, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []any{map[string]any{
			"type": conditionValid, "status": status, "reason": reason, "message": message, "lastTransitionTime": metav1.Now(),
		}}}})
		if err != nil {
			return err
		}
		_, err = o.client.objects.Resource(o.resource).Namespace(o.ref.Namespace).Patch(ctx, o.ref.Name, types.MergePatchType, body, metav1.PatchOptions{}, "status")
		return err
	})
}

// event creates an Event for the object. The Event's name is computed from its text, so that the same one is
// created only once.
func (o *reportTarget) event(reason, message string) {
	e := newWarning(o.ref, reason, message, cut(message, maxEventBytes))
	o.enqueue(aboutEvent+e.Name, func(ctx context.Context) error {
		err := o.client.core.Post().Namespace(e.Namespace).Resource("events").Body(e).Do(ctx).Error()
		if errors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
}

// maxEventBytes is the longest message that the API server allows.
const maxEventBytes = 1024

// newWarning returns an Event of the type Warning. Its name follows from the object, the reason and id.
func newWarning(about corev1.ObjectReference, reason, message, id string) *corev1.Event {
	sum := sha256.Sum256([]byte(string(about.UID) + reason + id))
	now := metav1.NewTime(time.Now())
	return &corev1.Event{
		ObjectMeta:          metav1.ObjectMeta{Name: fmt.Sprintf("%s.%x", about.Name, sum[:8]), Namespace: cmp.Or(about.Namespace, metav1.NamespaceDefault)},
		InvolvedObject:      about,
		Type:                corev1.EventTypeWarning,
		Reason:              reason,
		Message:             cut(message, maxEventBytes),
		Source:              corev1.EventSource{Component: userAgent},
		ReportingController: "varve.net/varve",
		FirstTimestamp:      now,
		LastTimestamp:       now,
		Count:               1,
	}
}

// cut shortens a text to at most maxBytes.
func cut(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes-3], "") + "..."
}
