package policy

import (
	"regexp"
	"strings"
)

// These functions take out of a request's texts what may be a secret, before the request is logged or recorded.

// pathParameter matches a parameter with a value in a path, such as ";jsessionid=1". A client that has forgotten the "?" has one too.
var pathParameter = regexp.MustCompile(`([;&][^;&/=]*=)[^;&/]+`)

// MaskPath masks the fragment of a path without a query, and the values of its parameters.
func MaskPath(path string) string {
	if !strings.ContainsAny(path, "#=") {
		return path
	}
	path, _, hasFragment := strings.Cut(path, "#")
	path = pathParameter.ReplaceAllString(path, "${1}"+Masked)
	if hasFragment {
		return path + "#" + Masked
	}
	return path
}

// MaskHost masks the user and password before a host, and a path or query after it.
func MaskHost(host string) string {
	if at := strings.LastIndexByte(host, '@'); at >= 0 {
		host = Masked + host[at:]
	}
	if end := strings.IndexAny(host, "/?#"); end >= 0 {
		return host[:end+1] + Masked
	}
	return host
}

// quotation matches a quoted text with what leads to it, also if its end is cut off.
var quotation = regexp.MustCompile(`:? ?"(?:[^"\\]|\\.?)*(?:"|$)`)

// MaskProblem removes the quotations from the description of an invalid message. Only they have a peer's own text.
func MaskProblem(problem string) string {
	if !strings.Contains(problem, `"`) {
		return problem
	}
	return quotation.ReplaceAllString(problem, "")
}
