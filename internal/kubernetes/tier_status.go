package kubernetes

import (
	"context"
	"encoding/json"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
)

// The condition of a policy of tierGroup that is in force as it is written.
const (
	reasonInForce  = "InForce"
	messageInForce = "varve enforces this policy"
)

// maxConditionBytes is the API server's limit for the message of a [metav1.Condition].
const maxConditionBytes = 32768

// conditionsOf returns the conditions in the status of an object.
func conditionsOf(o *unstructured.Unstructured) []metav1.Condition {
	var status struct {
		Conditions []metav1.Condition `json:"conditions"`
	}
	fields, _ := o.Object["status"].(map[string]any)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &status) // the API server has checked their form
	return status.Conditions
}

// setCondition writes a condition of an object of tierGroup, and keeps those of other controllers.
func (o *reportTarget) setCondition(c metav1.Condition) {
	c.ObservedGeneration = o.generation
	c.Message = strings.ToValidUTF8(c.Message[:min(len(c.Message), maxConditionBytes)], "")
	if !meta.SetStatusCondition(&o.conditions, c) {
		return
	}
	body, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": o.ref.ResourceVersion},
		"status":   map[string]any{"conditions": o.conditions},
	})
	o.enqueue("status "+string(o.ref.UID), func(ctx context.Context) error {
		if err != nil {
			return err
		}
		_, err := inServedVersion(o.client, o.resource, func(objects dynamic.NamespaceableResourceInterface) (any, error) {
			return objects.Patch(ctx, o.ref.Name, types.MergePatchType, body, metav1.PatchOptions{}, "status")
		})
		if apierrors.IsConflict(err) { // the object has changed, so it is reported again
			return nil
		}
		return err
	})
}
