// Package service converts Kubernetes' Service and EndpointSlice to events and back. It fills
// in all defaults, so that events have no optional fields with a hidden meaning.
package service
