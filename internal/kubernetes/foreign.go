package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/varve-net/varve/internal/x/input"
)

// discovery finds the resources of kinds. It asks for each version of a group once.
type discovery struct {
	client    *Client
	versions  map[string][]metav1.GroupVersionForDiscovery // by group
	resources map[schema.GroupVersion][]metav1.APIResource
}

// discover asks which API groups exist.
func (c *Client) discover(ctx context.Context) (*discovery, error) {
	var groups metav1.APIGroupList
	if err := decode(ctx, c.core.Get().AbsPath("/apis").SetHeader("Accept", "application/json"), &groups); err != nil {
		return nil, err
	}
	d := &discovery{
		c, map[string][]metav1.GroupVersionForDiscovery{"": {{GroupVersion: "v1"}}}, map[schema.GroupVersion][]metav1.APIResource{},
	}
	for _, g := range groups.Groups {
		d.versions[g.Name] = g.Versions
	}
	return d, nil
}

// find returns the resource of a kind in the first version that has it. The result is empty if none has.
func (d *discovery) find(ctx context.Context, group, kind string) (none schema.GroupVersionResource, err error) {
	for _, v := range d.versions[group] {
		version := schema.GroupVersion{Group: group, Version: path.Base(v.GroupVersion)}
		if _, ok := d.resources[version]; !ok {
			var list metav1.APIResourceList
			prefix := "/apis"
			if group == "" {
				prefix = "/api"
			}
			err := decode(ctx, d.client.core.Get().AbsPath(prefix, v.GroupVersion).SetHeader("Accept", "application/json"), &list)
			if err != nil && !apierrors.IsNotFound(err) {
				return none, err
			}
			d.resources[version] = list.APIResources
		}
		for i := range d.resources[version] {
			if r := &d.resources[version][i]; r.Kind == kind && !strings.Contains(r.Name, "/") { // not a subresource
				return version.WithResource(r.Name), nil
			}
		}
	}
	return none, nil
}

// foreignObjects returns a finding for each object of some kinds, and for each such kind that it cannot
// list. It asks anew which groups exist, since definitions come and go.
func (c *Client) foreignObjects(ctx context.Context, kinds []input.IgnoredKinds) []finding {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	d, err := c.discover(ctx)
	if err != nil {
		return []finding{unchecked(allGroups, err)}
	}
	var found []finding
	seen := map[string]bool{} // Calico shows its objects in two groups
	for _, row := range kinds {
		for _, kind := range row.Kinds {
			objects, err := d.references(ctx, row.Group, kind)
			if err != nil {
				found = append(found, unchecked(kind+"."+row.Group, err))
			}
			for _, ref := range objects {
				f := finding{problem: problemIgnored, about: ref, message: fmt.Sprintf("varve ignores %s of %s: %s", kind, row.Group, row.Remedy)}
				if key := strings.TrimPrefix(row.Group, "crd.") + " " + f.object(); !seen[key] {
					seen[key] = true
					found = append(found, f)
				}
			}
		}
	}
	return found
}

// allGroups stands for the kind in a finding if the API server has not answered at all.
const allGroups = "API groups"

func unchecked(what string, err error) finding {
	return finding{problemUnchecked, corev1.ObjectReference{Kind: what}, "cannot look for objects that varve would ignore: " + err.Error()}
}

// references lists the objects of a kind in the first version that has the kind. It reads only their metadata.
func (d *discovery) references(ctx context.Context, group, kind string) ([]corev1.ObjectReference, error) {
	resource, err := d.find(ctx, group, kind)
	if resource.Empty() {
		return nil, err
	}
	var objects metav1.PartialObjectMetadataList
	version := resource.GroupVersion().String()
	err = decode(ctx, d.client.core.Get().AbsPath("/apis", version, resource.Resource).Param("resourceVersion", "0").
		SetHeader("Accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"), &objects)
	if apierrors.IsNotFound(err) { // its definition has just been deleted
		return nil, nil
	}
	var refs []corev1.ObjectReference
	for i := range objects.Items {
		o := &objects.Items[i]
		refs = append(refs, corev1.ObjectReference{APIVersion: version, Kind: kind, Namespace: o.Namespace, Name: o.Name, UID: o.UID})
	}
	return refs, err
}

// decode reads the answer to a request as JSON, for types that the client's scheme lacks.
func decode(ctx context.Context, request *rest.Request, into any) error {
	result := request.Do(ctx)
	if err := result.Error(); err != nil {
		return err
	}
	text, _ := result.Raw() // its error is the one above
	return json.Unmarshal(text, into)
}
