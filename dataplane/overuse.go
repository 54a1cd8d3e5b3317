package dataplane

import "fmt"

// Overuse reports an endpoint of this node that has used up its share of a resource that
// all endpoints have in common. It gets no more of the resource, but the others still do.
type Overuse struct {
	Endpoint string // namespace/name
	// Resource is the name of the resource, e.g. "DNS names".
	Resource string
	// Uses is how much the endpoint has, and Limit is its share. If they are 0, only Refused has a meaning.
	Uses, Limit uint64
	// Refused is how often it could not get more.
	Refused uint64
}

// String describes the overuse for people, without the endpoint.
func (o Overuse) String() string {
	if o.Limit == 0 {
		return fmt.Sprintf("has used up its share of %s: refused %d times", o.Resource, o.Refused)
	}
	return fmt.Sprintf("has used up its share of %s: %d of %d, refused %d times", o.Resource, o.Uses, o.Limit, o.Refused)
}
