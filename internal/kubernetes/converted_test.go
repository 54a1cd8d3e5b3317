package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

// someServices returns services by several managers. Some are invalid, and some were changed after their creation.
func someServices(count int) (all []any) {
	random := rand.New(rand.NewPCG(1, 2))
	for i := range count {
		o := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "Service", "spec": map[string]any{
			"clusterIP": fmt.Sprintf("10.96.%d.%d", i/200, random.IntN(300)),
			"ports":     []any{map[string]any{"port": random.Int64N(1000) + 1, "protocol": "TCP"}},
		}}}
		o.SetNamespace(fmt.Sprint("n", i%3))
		o.SetName(fmt.Sprint("s", i))
		o.SetResourceVersion(strconv.Itoa(i + 1))
		o.SetGeneration(random.Int64N(2) + 1)
		o.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: fmt.Sprint("manager", i%5)}})
		all = append(all, o)
	}
	return all
}

// No more than a page waits for its conversion, and the source gets the same as from a whole list.
func TestListsAreConvertedAsTheyArrive(t *testing.T) {
	for _, streams := range []bool{false, true} {
		s := newStation(t)
		objects, plain := someServices(2*pageSize+7), s.sources["services"]
		if err := plain.Replace(objects, ""); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		k, read := plain.kind, make(chan bool, len(objects))
		k.read = func(o any) *desired { read <- true; return plain.read(o) }
		checkWaiting := func(sent int) {
			if sent-len(read) > 1 {
				t.Errorf("streams %t: %d objects were sent, but only %d are converted", streams, sent, len(read))
			}
		}
		k.lister = &cache.ListWatch{
			ListWithContextFunc: func(_ context.Context, options metav1.ListOptions) (runtime.Object, error) {
				from, _ := strconv.Atoi(options.Continue)
				checkWaiting(from)
				page, to := &unstructured.UnstructuredList{Object: map[string]any{}}, min(len(objects), from+int(options.Limit))
				for _, o := range objects[from:to] {
					page.Items = append(page.Items, *o.(*unstructured.Unstructured))
				}
				if to < len(objects) {
					page.SetContinue(strconv.Itoa(to))
				}
				return page, nil
			},
			WatchFuncWithContext: func(context.Context, metav1.ListOptions) (watch.Interface, error) {
				if !streams {
					return nil, errors.New("no watches")
				}
				w := watch.NewFake()
				go func() {
					for _, o := range objects {
						w.Add(o.(runtime.Object))
					}
					checkWaiting(len(objects))
					end := &unstructured.Unstructured{}
					end.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
					w.Action(watch.Bookmark, end)
				}()
				return w, nil
			},
		}
		got := newSource(ctx, k, plain.view, stop)
		got.watch(ctx, s.Logger)
		stop()
		if len(got.wants) != len(objects) || !reflect.DeepEqual(got.authors, plain.authors) {
			t.Errorf("streams %t: %d of %d objects, or other authors", streams, len(got.wants), len(objects))
		}
		for name, want := range plain.wants {
			w := got.wants[name]
			sameEvent := w != nil && proto.Equal(w.event, want.event)
			if !sameEvent || w.version != want.version || w.object.invalid != want.object.invalid {
				t.Fatalf("streams %t: %s: got %+v, want %+v", streams, name, w, want)
			}
		}
	}
}
