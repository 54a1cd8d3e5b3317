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

	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log/eventpb"
)

var definitionsResource = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// edgeNames has Cilium's short names for each kind, and what `kubectl explain` says about its spec.
var edgeNames = map[eventpb.EdgeKind]struct {
	short  []any
	fields string
}{
	eventpb.EdgeKind_ADDRESS_POOL: {
		[]any{"ippools", "ippool", "lbippool", "lbippools"}, "blocks, allowFirstLastIPs, serviceSelector, disabled",
	},
	eventpb.EdgeKind_L2_POLICY:         {[]any{"l2announcement"}, "serviceSelector, nodeSelector, interfaces, loadBalancerIPs, externalIPs"},
	eventpb.EdgeKind_BGP_CLUSTER:       {[]any{"cbgpcluster"}, "nodeSelector, bgpInstances"},
	eventpb.EdgeKind_BGP_PEER_CONFIG:   {[]any{"cbgppeer"}, "timers, gracefulRestart, authSecretRef, ebgpMultihop, transport, families, bfd"},
	eventpb.EdgeKind_BGP_ADVERTISEMENT: {[]any{"cbgpadvert"}, "advertisements"},
	eventpb.EdgeKind_BGP_OVERRIDE:      {[]any{"cbgpnodeoverride"}, "bgpInstances"},
}

// edgeDefinition returns the definition of a kind. It takes any spec, since varve checks each object itself.
func edgeDefinition(k edge.Kind) *unstructured.Unstructured {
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
				"spec":   anything("The fields are " + edgeNames[k.Kind].fields + "."),
				"status": anything("The condition Valid says whether the object is in force."),
			}}},
		})
	}
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": map[string]any{"name": k.Resource + "." + ciliumGroup},
		"spec": map[string]any{
			"group": ciliumGroup, "scope": "Cluster", "versions": versions,
			"names": map[string]any{
				"kind": k.Name, "plural": k.Resource, "singular": strings.ToLower(k.Name),
				"shortNames": edgeNames[k.Kind].short, "categories": []any{"cilium"},
			},
		},
	}}
}

// installEdgeDefinitions installs the definitions of pools, L2 and BGP that do not exist. It tries until it succeeds
// or ctx ends, since the rights may come later than the binary.
func (f *Follower) installEdgeDefinitions(ctx context.Context) {
	definitions := f.Client.objects.Resource(definitionsResource)
	for warned := false; ; warned = true {
		var errs []error
		for _, k := range edge.Kinds() {
			d := edgeDefinition(k)
			_, err := definitions.Get(ctx, d.GetName(), metav1.GetOptions{})
			if apierrors.IsNotFound(err) {
				_, err = definitions.Create(ctx, d, metav1.CreateOptions{})
			}
			if !apierrors.IsAlreadyExists(err) {
				errs = append(errs, err)
			}
		}
		err := errors.Join(errs...)
		if err != nil && !warned && ctx.Err() == nil {
			f.Logger.Warn("cannot install the definitions of pools, L2 and BGP; install the chart or manifest of this version", "error", err)
		}
		if err == nil || !timing.Sleep(ctx, foreignEvery) {
			return
		}
	}
}
