package dataplane

import "github.com/varve-net/varve/internal/model/datapath"

// Overuse reports an endpoint of this node that has used up its share of a resource that
// all endpoints have in common. It gets no more of the resource, but the others still do.
type Overuse = datapath.Overuse
