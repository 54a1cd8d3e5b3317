package kubernetes

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// current has the namespaces and policies of Kubernetes at one moment.
type current struct {
	namespaces map[string]map[string]string // their labels
	policies   map[policy.Ref]*eventpb.PolicySet
	unread     map[policy.Kind]bool // varve may not list these kinds
	isolating  map[policy.Ref]bool  // invalid policies that would isolate pods, and that no follower has reported yet
}

// Policies lists all namespaces and policies. The result says what a View lacks of them that could judge the packets of
// a new pod in a namespace, or returns nil. It is for varve's agent.
func (c *Client) Policies(ctx context.Context, cluster string) (lacks func(view fsm.View, namespace string) error, err error) {
	now := current{namespaces: map[string]map[string]string{}, policies: map[policy.Ref]*eventpb.PolicySet{}, unread: map[policy.Kind]bool{}}
	now.isolating = map[policy.Ref]bool{}
	var namespaces corev1.NamespaceList
	if err := c.core.Get().Resource(namespacesResource.Resource).Do(ctx).Into(&namespaces); err != nil {
		return nil, fmt.Errorf("namespaces: %w", err)
	}
	for i := range namespaces.Items {
		now.namespaces[namespaces.Items[i].Name] = namespaces.Items[i].Labels
	}
	for _, k := range policyKinds {
		objects, err := c.listPolicies(ctx, k)
		now.unread[k.kind] = apierrors.IsForbidden(err) && k.resource.Group == tierGroup
		if err != nil && !now.unread[k.kind] {
			return nil, fmt.Errorf("%s: %w", k.resource.Resource, err)
		}
		for i := range objects {
			ref := policy.Ref{Kind: k.kind, Namespace: objects[i].GetNamespace(), Name: objects[i].GetName()}
			var p *eventpb.PolicySet // nil if the object is invalid
			if parsed, err := policyOf(&objects[i], cluster); err == nil {
				p = parsed.Policy.Set
			} else if k.resource.Group == ciliumGroup && new(reporter).object(k.resource, &objects[i]).status == "" {
				now.isolating[ref] = isolationOf(&objects[i], cluster) != nil
			}
			now.policies[ref] = p
		}
	}
	return now.lacks, nil
}

// listPolicies returns the objects of a kind; none if it has no definition.
func (c *Client) listPolicies(ctx context.Context, k policyKind) ([]unstructured.Unstructured, error) {
	list, err := inServedVersion(c, k.resource, func(objects dynamic.NamespaceableResourceInterface) (*unstructured.UnstructuredList, error) {
		return objects.List(ctx, metav1.ListOptions{})
	})
	if apierrors.IsNotFound(err) && k.resource.Group != tierGroup { // an older Cilium's definition may lack the version
		var there *unstructured.Unstructured
		there, err = c.objects.Resource(definitionsResource).Get(ctx, k.resource.GroupResource().String(), metav1.GetOptions{})
		if err == nil {
			k.resource.Version = served(there, k.resource.Version)
			list, err = c.objects.Resource(k.resource).List(ctx, metav1.ListOptions{})
		}
	}
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return list.Items, nil
}

// lacks is the result of [Client.Policies]. A policy of another namespace counts if that has endpoints.
func (now current) lacks(view fsm.View, namespace string) error {
	if n, ok := view.Namespace(namespace); !ok || !sameLabels(now.namespaces[namespace], n.Labels) {
		return fmt.Errorf("the log does not have the labels of namespace %s yet", namespace)
	}
	matters := func(ref policy.Ref) bool {
		if ref.Namespace == "" || ref.Namespace == namespace {
			return true
		}
		for range view.EndpointsIn(ref.Namespace) {
			return true
		}
		return false
	}
	missing := ""
	for ref, p := range now.policies {
		have, ok := view.Policy(ref)
		isBehind := p != nil && (!ok || !isVersion(have.Set, p))
		lacksIsolation := now.isolating[ref] && !ok
		if (isBehind || lacksIsolation) && matters(ref) {
			missing = max(missing, ref.String()) // the same one each time
		}
	}
	if missing != "" {
		return fmt.Errorf("the log does not have the newest version of %s yet", missing)
	}
	for p := range view.Policies() {
		_, exists := now.policies[p.Policy.Ref]
		wasDeleted := !exists && p.Set.Uid != "" && !now.unread[p.Policy.Ref.Kind]
		if wasDeleted && matters(p.Policy.Ref) && len(view.DeniersOf(p.Policy)) == 0 {
			return fmt.Errorf("the log still has %s, which was deleted", p.Policy.Ref)
		}
	}
	return nil
}
