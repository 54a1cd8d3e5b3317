package policies

import "github.com/varve-net/varve/internal/policies/manifests"

// Objects are the manifests of one cluster, for other features that compare policies on its workloads.
type Objects = manifests.Objects

// Effect is a result of [Objects.Compare].
type Effect = manifests.Effect

// NewObjects returns the objects of a cluster that has none yet.
func NewObjects(cluster string) *Objects { return manifests.NewObjects(cluster) }
