package input

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// podTemplates has, for each kind of workload, the path to the metadata and spec of its pods.
var podTemplates = map[string][]string{
	"Pod":                   {},
	"CronJob":               {"spec", "jobTemplate", "spec", "template"},
	"DaemonSet":             {"spec", "template"},
	"Deployment":            {"spec", "template"},
	"Job":                   {"spec", "template"},
	"ReplicaSet":            {"spec", "template"},
	"ReplicationController": {"spec", "template"},
	"StatefulSet":           {"spec", "template"},
}

// IsWorkload reports whether the object is a pod, or one of Kubernetes' own kinds that make pods.
func (o Object) IsWorkload() bool {
	return o.Class == Other && podTemplates[o.Kind] != nil &&
		slices.Contains([]string{"", "apps", "batch", "extensions"}, groupOf(o.APIVersion))
}

// PodTemplate returns the mapping with the metadata and spec of a workload's pods, or nil if it lacks one.
func (o Object) PodTemplate() *yaml.Node {
	n := o.Node
	for _, key := range podTemplates[o.Kind] {
		n = Field(n, key)
	}
	if n == nil || n.Kind != yaml.MappingNode {
		return nil
	}
	return n
}
