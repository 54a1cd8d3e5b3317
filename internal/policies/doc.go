// Package policies is the feature with which users apply, compare and test network policies. The core's package policy parses and
// compiles them. policyapi and policycmd have the API and the commands. policydiff and manifests compare two versions, unused finds
// rules that can be removed, and groups follows groups of machines.
//
// An apply compiles the manifest once. The warnings (policy/advise, advice) and the check that the new rows fit into the maps
// (internal/kit/fit) use that result. The event has the policy as the log stores it, with actor, origin, request id and stream.
package policies
