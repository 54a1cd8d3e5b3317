package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

var definitionsResource = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// edgeShortNames has Cilium's short names for each kind.
var edgeShortNames = map[eventpb.EdgeKind][]any{
	eventpb.EdgeKind_ADDRESS_POOL:      {"ippools", "ippool", "lbippool", "lbippools"},
	eventpb.EdgeKind_L2_POLICY:         {"l2announcement"},
	eventpb.EdgeKind_BGP_CLUSTER:       {"cbgpcluster"},
	eventpb.EdgeKind_BGP_PEER_CONFIG:   {"cbgppeer"},
	eventpb.EdgeKind_BGP_ADVERTISEMENT: {"cbgpadvert"},
	eventpb.EdgeKind_BGP_OVERRIDE:      {"cbgpnodeoverride"},
}

// edgeDefinition returns the definition of a kind.
func edgeDefinition(k vip.Kind) *unstructured.Unstructured {
	column := func(name, kind, path string) any { return map[string]any{"name": name, "type": kind, "jsonPath": path} }
	ofCondition := func(name, condition, field string) any {
		return column(name, "string", fmt.Sprintf(".status.conditions[?(@.type==%q)].%s", condition, field))
	}
	var columns []any
	if k.Kind == eventpb.EdgeKind_ADDRESS_POOL {
		columns = []any{
			column("Disabled", "boolean", ".spec.disabled"),
			ofCondition("Conflicting", conditionPoolConflict, "status"),
			ofCondition("IPs Available", conditionAvailable, "message"),
		}
	}
	columns = append(columns, column("Age", "date", ".metadata.creationTimestamp"), ofCondition("Valid", conditionValid, "status"))
	anything := func(description string) any {
		return map[string]any{"type": "object", "description": description, "x-kubernetes-preserve-unknown-fields": true}
	}
	var versions []any
	for i, name := range k.Versions {
		versions = append(versions, map[string]any{
			"name": name, "served": true, "storage": i == 0,
			"subresources": map[string]any{"status": map[string]any{}}, "additionalPrinterColumns": columns,
			"schema": map[string]any{"openAPIV3Schema": map[string]any{"type": "object", "properties": map[string]any{
				"status": anything("The condition Valid says whether the object is in force."),
			}}},
		})
	}
	crd := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": map[string]any{"name": k.Resource + "." + ciliumGroup},
		"spec": map[string]any{
			"group": ciliumGroup, "scope": "Cluster", "versions": versions,
			"names": map[string]any{
				"kind": k.Name, "plural": k.Resource, "singular": strings.ToLower(k.Name),
				"shortNames": edgeShortNames[k.Kind], "categories": []any{"cilium"},
			},
		},
	}}
	return withSchema(crd, map[string]any{"spec": service.VIPConfigOpenAPI(k.Kind)})
}

// completeDefinitions installs the definitions of pools, L2 and BGP that do not exist, and updates the older schemas
// of all kinds. It tries until it succeeds or ctx ends, since the rights may come later than the binary.
func (f *Follower) completeDefinitions(ctx context.Context) {
	for warned := false; ; warned = true {
		var errs []error
		for _, d := range allDefinitions() {
			errs = append(errs, f.Client.completeDefinition(ctx, d))
		}
		err := errors.Join(errs...)
		if err != nil && !warned && ctx.Err() == nil {
			f.Logger.Warn("cannot install or update the CRDs; install the chart or manifest of this version", "error", err)
		}
		if err == nil || !timing.Sleep(ctx, foreignEvery) {
			return
		}
	}
}

// allDefinitions returns the CRDs that each follower needs.
func allDefinitions() []*unstructured.Unstructured {
	all := basicDefinitions()
	for _, k := range vip.Kinds() {
		all = append(all, edgeDefinition(k))
	}
	return all
}

// completeDefinition installs a CRD, or updates its schema.
func (c *Client) completeDefinition(ctx context.Context, d *unstructured.Unstructured) error {
	definitions := c.objects.Resource(definitionsResource)
	there, err := definitions.Get(ctx, d.GetName(), metav1.GetOptions{})
	if err == nil {
		return c.updateSchema(ctx, there, d)
	}
	if apierrors.IsNotFound(err) {
		_, err = definitions.Create(ctx, d, metav1.CreateOptions{})
	}
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}
