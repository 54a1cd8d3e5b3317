package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/internal/x/openapi"
)

// schemaAnnotation marks a CRD whose schema is varve's. Its value is the schemaVersion of the release that wrote it.
const schemaAnnotation = "varve.net/schema"

// schemaVersion must grow with each release that changes a schema. An agent replaces only older ones.
const schemaVersion = 1

// withSchema gives a CRD the schemas of some top-level fields, in all its versions.
func withSchema(crd *unstructured.Unstructured, fields openapi.Schema) *unstructured.Unstructured {
	for _, field := range fields {
		refuseUnknownFields(field, 1)
	}
	for _, version := range versionsOf(crd) {
		maps.Copy(topFields(version), fields)
	}
	crd.SetAnnotations(map[string]string{schemaAnnotation: strconv.Itoa(schemaVersion)})
	return crd
}

// versionsOf returns the entries of a CRD's spec.versions, without copying them.
func versionsOf(crd *unstructured.Unstructured) (versions []map[string]any) {
	field, _, _ := unstructured.NestedFieldNoCopy(crd.Object, "spec", "versions") // a missing field is fine
	list, _ := field.([]any)
	for _, item := range list {
		if version, ok := item.(map[string]any); ok {
			versions = append(versions, version)
		}
	}
	return versions
}

// topFields returns the schemas of a version's top-level fields, without copying them.
func topFields(version map[string]any) openapi.Schema {
	field, _, _ := unstructured.NestedFieldNoCopy(version, "schema", "openAPIV3Schema", "properties") // a missing field is fine
	fields, _ := field.(openapi.Schema)
	return fields
}

// maxChecked is how often a mapping may occur in one object, if it gets a rule. The API server refuses a CRD whose rules
// could take too long.
const maxChecked = 1 << 16

// refuseUnknownFields gives mappings a CEL rule against unknown fields; see [openapi.Object]. CEL cannot name such a
// field, but it counts it. occurs is how often the value may occur in one object.
func refuseUnknownFields(value any, occurs int64) {
	s, _ := value.(openapi.Schema)
	if most, ok := s["maxItems"].(int64); ok && occurs*most <= maxChecked {
		refuseUnknownFields(s["items"], occurs*most)
	}
	fields, ok := s["properties"].(openapi.Schema)
	if !ok {
		return
	}
	names := slices.Sorted(maps.Keys(fields))
	s["maxProperties"] = int64(len(names)) // the server multiplies the cost of inner rules by this
	var counts []string
	for _, name := range names {
		refuseUnknownFields(fields[name], occurs*int64(len(names)))
		counts = append(counts, fmt.Sprintf("(has(dyn(self).%s) ? 1 : 0)", name))
	}
	s["x-kubernetes-validations"] = []any{map[string]any{
		"rule":    "size(dyn(self)) <= " + strings.Join(counts, " + "),
		"message": "has an unknown field; known here: " + strings.Join(names, ", "),
	}}
}

// hasOlderSchema reports whether an earlier release of varve has installed a CRD. Those before the annotation took any spec.
func hasOlderSchema(crd *unstructured.Unstructured) bool {
	if text, ok := crd.GetAnnotations()[schemaAnnotation]; ok {
		version, err := strconv.Atoi(text)
		return err == nil && version < schemaVersion
	}
	return !slices.ContainsFunc(versionsOf(crd), func(version map[string]any) bool {
		spec, _ := topFields(version)["spec"].(openapi.Schema)
		return spec["x-kubernetes-preserve-unknown-fields"] != true || spec["properties"] != nil
	})
}

// updateSchema gives the CRD there the schema of wanted, if it has an older one of varve. Cilium's own CRDs stay as they are.
func (c *Client) updateSchema(ctx context.Context, there, wanted *unstructured.Unstructured) error {
	if wanted.GetAnnotations()[schemaAnnotation] == "" || !hasOlderSchema(there) {
		return nil
	}
	next := there.DeepCopy()
	for _, version := range versionsOf(next) {
		version["schema"] = versionsOf(wanted)[0]["schema"]
	}
	annotations := wanted.GetAnnotations()
	maps.Copy(annotations, there.GetAnnotations())
	annotations[schemaAnnotation] = strconv.Itoa(schemaVersion)
	next.SetAnnotations(annotations)
	_, err := c.objects.Resource(definitionsResource).Update(ctx, next, metav1.UpdateOptions{})
	return err
}
