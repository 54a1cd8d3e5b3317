package kubernetes

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// controllerResources are those whose pods may be missing for a long time.
var controllerResources = []schema.GroupVersionResource{
	{Group: "batch", Version: "v1", Resource: "cronjobs"},
	{Group: "apps", Version: "v1", Resource: "deployments"},
	{Group: "apps", Version: "v1", Resource: "statefulsets"},
}

// controllerPage is how many objects one request lists.
const controllerPage = 500

type podTemplate struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
}

// controllerObject has the fields of all these kinds that matter.
type controllerObject struct {
	Spec struct {
		Replicas    *int64      `json:"replicas"`
		Template    podTemplate `json:"template"`
		Schedule    string      `json:"schedule"`
		Suspend     bool        `json:"suspend"`
		JobTemplate struct {
			Spec struct {
				Template podTemplate `json:"template"`
			} `json:"spec"`
		} `json:"jobTemplate"`
	} `json:"spec"`
	Status struct {
		LastSuccessfulTime *metav1.Time `json:"lastSuccessfulTime"`
	} `json:"status"`
}

// Controllers implements [orchestrator.ControllerLister].
func (c *Client) Controllers(ctx context.Context) (all []orchestrator.Controller, _ error) {
	for _, resource := range controllerResources {
		for options, more := (metav1.ListOptions{Limit: controllerPage}), true; more; {
			page, err := c.objects.Resource(resource).List(ctx, options)
			if err != nil {
				return nil, fmt.Errorf("list of %s: %w", resource.Resource, err)
			}
			for _, item := range page.Items {
				var o controllerObject
				if err := runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, &o); err != nil {
					return nil, fmt.Errorf("%s %s/%s: %w", item.GetKind(), item.GetNamespace(), item.GetName(), err)
				}
				all = append(all, o.convert(item.GetKind(), item.GetNamespace(), item.GetName()))
			}
			options.Continue = page.GetContinue()
			more = options.Continue != ""
		}
	}
	return all, nil
}

func (o *controllerObject) convert(kind, namespace, name string) orchestrator.Controller {
	c := orchestrator.Controller{
		Kind:         kind,
		Namespace:    namespace,
		Name:         name,
		Labels:       o.Spec.Template.Metadata.Labels,
		Schedule:     o.Spec.Schedule,
		Suspended:    o.Spec.Suspend,
		ScaledToZero: o.Spec.Replicas != nil && *o.Spec.Replicas == 0,
	}
	if c.Schedule != "" {
		c.Labels = o.Spec.JobTemplate.Spec.Template.Metadata.Labels
	}
	if at := o.Status.LastSuccessfulTime; at != nil {
		c.SucceededNS = at.UnixNano()
	}
	return c
}

// Controllers implements [orchestrator.ControllerLister].
func (r *recorder) Controllers(ctx context.Context) ([]orchestrator.Controller, error) {
	return r.follower.Client.Controllers(ctx)
}
