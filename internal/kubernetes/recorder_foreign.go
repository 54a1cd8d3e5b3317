package kubernetes

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/aymanbagabas/go-udiff"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// A recorder does not evaluate the policies of other CNIs. But each change of one is a note (ADR 149).

const calicoGroup = "projectcalico.org"

// servedKinds finds the resources of kinds whose definitions come and go. All of them share its requests.
type servedKinds struct {
	client   *Client
	calicoV3 bool // as in [recorded.CNIProfile]

	mu    sync.Mutex
	known *discovery
	asked time.Time
}

// find returns an error that is NotFound if the API server does not serve a kind.
func (s *servedKinds) find(ctx context.Context, k schema.GroupKind) (resource schema.GroupVersionResource, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	if s.known == nil || time.Since(s.asked) >= absentRetry/2 {
		s.known, err = s.client.discover(ctx)
		s.asked = time.Now()
	}
	if err == nil && k.Group == calicoGroup && !s.calicoV3 { // it may only show the objects of the other group
		resource, err = s.known.find(ctx, "crd."+k.Group, k.Kind)
	}
	if err != nil {
		return resource, err
	}
	if resource.Empty() {
		resource, err = s.known.find(ctx, k.Group, k.Kind)
		if err != nil || !resource.Empty() {
			return resource, err
		}
	}
	return resource, apierrors.NewNotFound(schema.GroupResource{Group: k.Group, Resource: k.Kind}, "")
}

func (s *servedKinds) lister(k schema.GroupKind) *cache.ListWatch {
	return &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			resource, err := s.find(ctx, k)
			if err != nil {
				return nil, err
			}
			return s.client.objects.Resource(resource).List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			resource, err := s.find(ctx, k)
			if err != nil {
				return nil, err
			}
			return s.client.objects.Resource(resource).Watch(ctx, options)
		},
	}
}

// foreignKind copies one kind of policies. noteAt returns the text of a note, or "" if the log has lost it.
func foreignKind(k schema.GroupKind, lister *cache.ListWatch, noteAt func(log.Revision) string) kind {
	refOf := func(key string) recorded.ForeignRef {
		namespace, name, _ := cache.SplitMetaNamespaceKey(key) // it has one slash at most
		return recorded.ForeignRef{Group: k.Group, Kind: k.Kind, Namespace: namespace, Name: name}.Fitting()
	}
	return kind{
		name: k.String(), lister: lister, mayBeAbsent: true, optional: true, isForeign: true,
		key: func(name string) string { return refOf(name).Key() },
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			return &desired{event: noteOf("", foreignManifest(o))}
		},
		namesInLog: func(view fsm.View) iter.Seq[string] {
			return func(yield func(string) bool) {
				for n := range recorded.ForeignPolicies(view) {
					isOwn := n.Group == k.Group && n.Kind == k.Kind
					if isOwn && !n.Deleted && !yield(n.Key()) {
						return
					}
				}
			}
		},
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			newest := recorded.ForeignAt(view, refOf(name))
			var old recorded.Foreign
			if !newest.Deleted {
				_ = json.Unmarshal([]byte(noteAt(newest.Revision)), &old) // a lost note is written again
			}
			now, prefix := recorded.Foreign{ForeignRef: newest.ForeignRef}, recorded.ForeignDeleted
			if w != nil {
				now.Manifest, prefix = []byte(w.event.GetNote().Json), recorded.ForeignSet
				now.Digest = fmt.Sprintf("%x", sha256.Sum256(now.Manifest))
			}
			if newest.Deleted == (w == nil) && now.Digest == old.Digest {
				return nil
			}
			now.Diff = udiff.Unified(name, name, asYAML(old.Manifest), asYAML(now.Manifest))
			return noteOf(now.Stream(prefix), fittingJSON(now))
		},
	}
}

func noteOf(stream, text string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: text}}}
}

// foreignManifest returns what the user has written, in JSON.
func foreignManifest(o *unstructured.Unstructured) string {
	manifest := unstructured.Unstructured{Object: map[string]any{"spec": o.Object["spec"]}}
	manifest.SetGroupVersionKind(o.GroupVersionKind())
	manifest.SetNamespace(o.GetNamespace())
	manifest.SetName(o.GetName())
	manifest.SetLabels(o.GetLabels())
	text, _ := json.Marshal(manifest.Object) // it has come from JSON
	return string(text)
}

func asYAML(manifest []byte) string {
	text, _ := yaml.JSONToYAML(manifest) // it is JSON, or empty
	return strings.TrimPrefix(string(text), "null\n")
}

// fittingJSON leaves out the diff, and then the manifest, until the note fits.
func fittingJSON(f recorded.Foreign) string {
	for {
		text, _ := json.Marshal(f) // its manifest is JSON
		if len(text) <= log.MaxNoteBytes {
			return string(text)
		}
		if f.Diff == "" {
			f.Manifest = nil
		}
		f.Diff = ""
	}
}

// compareForeign finds the notes that the log has lost or forgotten.
func compareForeign(sources []*source) {
	for _, s := range sources {
		if s.isForeign {
			s.each(func(name string, _ *desired) { s.dirty[name] = true })
		}
	}
}

// foreignFindings names the policies for `varve status`.
func foreignFindings(view fsm.View) (found []finding) {
	for n := range recorded.ForeignPolicies(view) {
		if !n.Deleted && n.Kind != recorded.LocalRedirect {
			about := corev1.ObjectReference{Kind: n.Kind, Namespace: n.Namespace, Name: n.Name}
			found = append(found, finding{problem: problemIgnored, about: about})
		}
	}
	return found
}
