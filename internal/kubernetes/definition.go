package kubernetes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

// lister lists and watches a resource whose Go type is not imported.
func (c *Client) lister(resource schema.GroupVersionResource) *cache.ListWatch {
	return &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return inServedVersion(c, resource, func(objects dynamic.NamespaceableResourceInterface) (runtime.Object, error) {
				return objects.List(ctx, options)
			})
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			return inServedVersion(c, resource, func(objects dynamic.NamespaceableResourceInterface) (watch.Interface, error) {
				return objects.Watch(ctx, options)
			})
		},
	}
}

// definitionRetry is how often to check whether the API server already serves a new definition.
const definitionRetry = 100 * time.Millisecond

// basicDefinitions returns the CRDs that [Client.installDefinitions] installs.
func basicDefinitions() []*unstructured.Unstructured {
	ciliums := schema.GroupVersion{Group: "cilium.io", Version: "v2"}
	return []*unstructured.Unstructured{
		withSchema(definition(ciliums.WithResource("ciliumnetworkpolicies"), "Namespaced",
			"CiliumNetworkPolicy", "ciliumnetworkpolicy", "cnp", "ciliumnp"), policy.OpenAPI(policy.KindCiliumNetworkPolicy)),
		withSchema(definition(ciliums.WithResource("ciliumclusterwidenetworkpolicies"), "Cluster",
			"CiliumClusterwideNetworkPolicy", "ciliumclusterwidenetworkpolicy", "ccnp"), policy.OpenAPI(policy.KindCiliumClusterwideNetworkPolicy)),
		withSchema(definition(ciliums.WithResource("ciliumcidrgroups"), "Cluster",
			"CiliumCIDRGroup", "ciliumcidrgroup", "ccg"), policy.OpenAPI(policy.KindCiliumCIDRGroup)),
		definition(exportsResource, "Namespaced", "ServiceExport", "serviceexport", "svcex", "svcexport"),
		definition(importsResource, "Namespaced", "ServiceImport", "serviceimport", "svcim", "svcimport"),
	}
}

// installDefinitions installs the definitions (CRDs) of Cilium's policies and of exported services. It does
// not change existing definitions, which may be Cilium's own: varve checks every policy itself. It returns
// the kinds of policies, with the versions that the API server serves.
func (c *Client) installDefinitions(ctx context.Context) ([]policyKind, error) {
	kinds := slices.Clone(policyKinds)
	definitions := c.objects.Resource(definitionsResource)
	for _, d := range basicDefinitions() {
		there, err := definitions.Get(ctx, d.GetName(), metav1.GetOptions{})
		if errors.IsNotFound(err) {
			there, err = definitions.Create(ctx, d, metav1.CreateOptions{})
		}
		if err != nil && !errors.IsAlreadyExists(err) {
			return kinds, err
		}
		for i, k := range kinds {
			if err == nil && k.resource.GroupResource().String() == d.GetName() {
				kinds[i].resource.Version = served(there, k.resource.Version)
			}
		}
	}
	for _, p := range kinds { // a new definition works only after a moment
		for p.resource.Group != tierGroup {
			_, err := c.objects.Resource(p.resource).List(ctx, metav1.ListOptions{Limit: 1})
			if !errors.IsNotFound(err) {
				break
			}
			if !timing.Sleep(ctx, definitionRetry) {
				return kinds, ctx.Err()
			}
		}
	}
	return kinds, nil
}

// served returns the wanted version of a definition if the API server serves it, and otherwise the first
// served one. An older Cilium or a newer varve may have installed a definition without the wanted version.
func served(definition *unstructured.Unstructured, wanted string) string {
	versions, _, _ := unstructured.NestedSlice(definition.Object, "spec", "versions") // a missing field is fine
	first := ""
	for _, v := range versions {
		v, _ := v.(map[string]any)
		if v["served"] == false {
			continue
		}
		name, _ := v["name"].(string)
		if name == wanted {
			return wanted
		}
		first = cmp.Or(first, name)
	}
	return cmp.Or(first, wanted)
}

func definition(of schema.GroupVersionResource, scope, kind, singular string, short ...any) *unstructured.Unstructured {
	anything := map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": map[string]any{"name": of.GroupResource().String()},
		"spec": map[string]any{
			"group": of.Group, "scope": scope,
			"names": map[string]any{"kind": kind, "listKind": kind + "List", "plural": of.Resource, "singular": singular, "shortNames": short},
			"versions": []any{map[string]any{
				"name": of.Version, "served": true, "storage": true, "subresources": map[string]any{"status": map[string]any{}},
				"additionalPrinterColumns": []any{
					map[string]any{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
					map[string]any{"name": "Valid", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Valid')].status"},
				},
				"schema": map[string]any{"openAPIV3Schema": map[string]any{"type": "object", "properties": map[string]any{
					"spec": anything, "specs": map[string]any{"type": "array", "items": anything}, "status": anything,
				}}},
			}},
		},
	}}
}
