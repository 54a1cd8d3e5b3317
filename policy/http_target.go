package policy

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A pure package does not import net/http for its constants.
const (
	methodConnect = "CONNECT"
	methodOptions = "OPTIONS"
)

// absoluteForm matches a URL in which all parsers find the same host and path. Its groups are the host with its
// port, and the path with its query. HTTP has no user in a URL (RFC 9110, 4.2.4).
var absoluteForm = regexp.MustCompile(`^(?i:(?:https?|wss?)://|ftp://(?:[\w.~%:-]*@)?)((?:[\w.-]+|\[[0-9a-fA-F:.]+\])(?::\d*)?)([/?].*)?$`)

// hostDelimiters are the characters at which a server may split a host.
const hostDelimiters = `,@/\?#`

// hasOddPort reports whether a host goes on with anything but a port. Servers such as nginx ignore that rest.
func hasOddPort(host string) bool {
	end := strings.IndexByte(host, ':')
	if strings.HasPrefix(host, "[") {
		end = strings.IndexByte(host, ']') + 1
	}
	return end >= 0 && strings.TrimLeft(strings.TrimPrefix(host[end:], ":"), "0123456789") != ""
}

// SetTarget sets Path from the target of a request line (RFC 9112, 3.2). If the target names a host, as a URL or
// the target of CONNECT does, that replaces Host. Set Method and Host first. Any other text becomes Path as it is,
// and [HTTPRequest.Problem] reports it.
func (r *HTTPRequest) SetTarget(target string) {
	r.Path = target
	if strings.HasPrefix(target, "/") {
		return
	}
	if r.Method == methodConnect {
		r.Path, r.Host = "", cmp.Or(target, r.Host)
		return
	}
	url := absoluteForm.FindStringSubmatch(target)
	if url == nil {
		return
	}
	if url[1] != r.Host+":80" || !strings.HasPrefix(target, "http:") { // clients leave the default port out of Host
		r.Host = url[1]
	}
	r.Path = url[2]
	if r.Path == "" && r.Method == methodOptions {
		r.Path = "*"
	} else if !strings.HasPrefix(r.Path, "/") {
		r.Path = "/" + r.Path
	}
}

// Problem says why method, path and host cannot be those of an HTTP request; "" if they can.
func (r *HTTPRequest) Problem() string {
	switch {
	case !isHeaderName(r.Method):
		return fmt.Sprintf("the method %.20q is not valid", r.Method)
	case hasSpace(r.Path):
		return "the path has a space or a control character"
	case hasSpace(r.Host):
		return fmt.Sprintf("the host %.80q has a space or a control character", r.Host)
	case r.Path == "" && strings.ContainsAny(r.Host, hostDelimiters):
		return fmt.Sprintf("a server may read another host than the proxy: %.80q", r.Host)
	case strings.HasPrefix(r.Path, "/"), r.Path == "*" && r.Method == methodOptions, r.Path == "" && r.Method == methodConnect:
		return ""
	}
	return "the request is for no path, and for no URL with a plain host"
}

// hasSpace reports whether s has a space or a control character.
func hasSpace(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] == 127 {
			return true
		}
	}
	return false
}

// target has the path and the host of a request, as servers may read them. It computes the readings at most once.
type target struct {
	Path, Host     string
	checked, plain bool // plain: all servers read the path alike
	readings       []string
	err            error
}

// match compares the path and the host with a rule. The rule matches if it matches every reading. If it matches only
// some, or if they are unknown, doubt says why.
func (t *target) match(h *httpMatcher) (matches bool, doubt string) {
	looksAtPath := !h.path.matchAll && (!h.path.prefix || h.path.text != "/")
	switch {
	case !h.host.matchAll && strings.ContainsAny(t.Host, hostDelimiters), (h.host.prefix || h.host.re != nil) && hasOddPort(t.Host):
		return false, fmt.Sprintf("a server may read another host in %.80q", t.Host)
	case !h.host.matches(t.Host):
		return false, ""
	case !looksAtPath:
		return h.path.matches(t.Path), ""
	}
	if !t.checked {
		t.checked, t.plain = true, PathProblem(t.Path) == ""
	}
	switch {
	case strings.ContainsAny(t.Host, `/\?#`): // some servers join host and path to a URL, and parse that
		return false, fmt.Sprintf("a server may read a path in the host %.80q", t.Host)
	case t.plain:
		return h.path.matches(t.Path), ""
	}
	return t.matchReadings(&h.path)
}

func (t *target) matchReadings(m *textMatcher) (matches bool, doubt string) {
	path, _, _ := strings.Cut(t.Path, "?")
	query := t.Path[len(path):]
	if t.readings == nil && t.err == nil {
		t.readings, t.err = pathReadings(path)
	}
	all, err, spelled := t.readings, t.err, ""
	// The author of a rule such as "/queues/%2F/.*" knows how the server reads that part. Only the rest is in doubt.
	n := len(m.spelled)
	beginsAsSpelled := n > 0 && n <= len(path) && strings.EqualFold(path[:n], m.spelled)
	if beginsAsSpelled && err == nil && !slices.ContainsFunc(all, hasDotSegment) {
		spelled = path[:n]
		all, err = pathReadings(path[n:])
	}
	if err != nil {
		return false, err.Error()
	}
	some, other := false, -1
	for i, reading := range all {
		if m.matches(spelled + reading + query) {
			some = true
		} else if other < 0 {
			other = i
		}
	}
	if !some || other < 0 {
		return some, ""
	}
	return false, fmt.Sprintf("a server may read the path as %.200q, which the rule does not allow", spelled+all[other])
}

// spelledPart takes the fixed text with which a rule's path begins. It returns the part that needs no other readings,
// or "" if the text is in normal form anyway.
func spelledPart(fixed string) string {
	fixed, _, _ = strings.Cut(fixed, "?")
	if i := strings.LastIndexByte(fixed, '%'); i >= 0 && i+3 > len(fixed) {
		fixed = fixed[:i]
	}
	if PathProblem(fixed) == "" {
		return ""
	}
	return strings.TrimSuffix(fixed, "/") // the rest may begin with another slash
}
