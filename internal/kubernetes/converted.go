package kubernetes

import (
	"context"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"
)

// pageSize is the number of objects in a page of a list.
const pageSize = 500

// converted stands for an object in a list. The reflector keeps all objects until the list is complete, and a decoded
// one takes many times the memory of what the log needs of it. So each is converted when it arrives.
type converted struct {
	metav1.PartialObjectMetadata // only namespace and name

	want    *desired // nil: the log should not have the object
	creator string   // the actor, if the log does not have the object yet
}

// DeepCopyObject implements runtime.Object. Nobody changes a converted object, so it is its own copy.
func (c *converted) DeepCopyObject() runtime.Object { return c }

// convertListed converts an object of a list, unless that is done already.
func (s *source) convertListed(object any) (*converted, error) {
	if c, ok := object.(*converted); ok {
		return c, nil
	}
	o, err := meta.Accessor(object)
	if err != nil {
		return nil, err
	}
	c := &converted{want: s.convert(object)}
	c.Namespace, c.Name = o.GetNamespace(), o.GetName()
	if c.want != nil {
		c.creator = s.listedCreator(o)
	}
	return c, nil
}

var _ cache.TransformingStore = (*source)(nil)

// Transformer implements cache.TransformingStore, for a list that comes as a stream.
func (s *source) Transformer() cache.TransformFunc {
	return func(object any) (any, error) { return s.convertListed(object) }
}

// newReflector returns the reflector that fills the source. If a list comes in pages, it converts each page at once.
func (s *source) newReflector() *cache.Reflector {
	pages := *s.lister // others use s.lister meanwhile
	pages.ListWithContextFunc = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		// This asks for the newest list. The server's cache may be incomplete while the server starts.
		options.ResourceVersion = ""
		page, err := s.lister.ListWithContextFunc(ctx, options)
		if err != nil {
			return nil, err
		}
		return s.convertPage(page)
	}
	r := cache.NewReflectorWithOptions(&pages, s.objectType, s, reflectorOptions(s.name))
	r.WatchListPageSize = pageSize // by default only the first list has pages
	return r
}

func (s *source) convertPage(page runtime.Object) (runtime.Object, error) {
	about, err := meta.ListAccessor(page)
	if err != nil {
		return nil, err
	}
	out := &internalversion.List{ListMeta: metav1.ListMeta{ResourceVersion: about.GetResourceVersion(), Continue: about.GetContinue()}}
	// Without a copy of each item, one that is kept would keep its whole page.
	return out, meta.EachListItemWithAlloc(page, func(object runtime.Object) error {
		c, err := s.convertListed(object)
		out.Items = append(out.Items, c)
		return err
	})
}
