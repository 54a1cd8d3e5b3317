// Package policies lets users apply, compare and test network policies. The core's package policy parses and compiles them. policycmd has
// the commands, and policydiff and manifests compare two versions. This package has the API, finds rules that can be removed, and follows
// groups of machines.
//
// An apply compiles the manifest once. The warnings (policy/advise) and the check that the new rows fit into the maps
// (internal/kit/fit) use that result. The event has the policy as the log stores it, with actor, origin, request id and stream.
package policies
