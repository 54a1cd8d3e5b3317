// Package routes describes what the HTTP servers of a module serve.
package routes

import (
	"regexp"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
)

// serviceHandler matches the functions that make the handler of a whole protobuf service: the generated ones, and
// those for gRPC's reflection and health checks.
var serviceHandler = regexp.MustCompile(`^(\w+connect|grpc\w+)\.New\w*Handler\w*$`)

// Describe returns the patterns that are given to a ServeMux, such as "route GET /metrics", and the
// services that get a handler, such as "route varvev1connect.NewLogServiceHandler".
func Describe(code *flow.Code) (fact.Set, error) {
	facts := fact.Set{}
	search := code.Search(func(v flow.Value) bool {
		name, ok := v.Calls("net/http")
		addsRoute := ok && (name == "Handle" || name == "HandleFunc")
		// A single argument is a call that returns both path and handler.
		return (addsRoute && len(v.Args()) == 2) || serviceHandler.MatchString(calleeName(v))
	})
	return facts, search.All("the route", func(v flow.Value) bool {
		patterns := []string{calleeName(v)}
		if _, ok := v.Calls("net/http"); ok {
			patterns = v.Args()[0].Strings()
		}
		for _, pattern := range patterns {
			facts["route "+pattern] = ""
		}
		return patterns != nil
	})
}

func calleeName(v flow.Value) string {
	if f := v.Callee(); f != nil && f.Pkg() != nil {
		return f.Pkg().Name() + "." + f.Name()
	}
	return ""
}
