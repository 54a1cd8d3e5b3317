package redact

import (
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/internal/feature/tenant"
	"github.com/varve-net/varve/policy"
)

// sight is a limit at one time. Whatever is not in its namespaces is foreign: also nodes and cluster-wide objects.
type sight struct {
	limit *tenant.Limit
	atNS  int64
}

// present returns the sight for a request, whose time is not known yet.
func present(l *tenant.Limit) sight { return sight{l, math.MaxInt64} }

// owns is about the "namespace/name" of a pod, a workload or a service.
func (s sight) owns(name string) bool { return s.limit.Owns(name, s.atNS) }

func (s sight) ownsPolicy(ref policy.Ref) bool {
	return policy.KindNamespaced(ref.Kind) && s.limit.Sees(ref.Namespace, s.atNS)
}

// workload returns a pod's name as the reader may see it.
func (s sight) workload(pod string) string {
	if s.owns(pod) {
		return pod
	}
	return flows.Workload(pod)
}

// policyOf returns the policy of a rule such as "cnp/shop/db ingress[0]". Built-in rules have none.
func policyOf(rule string) (policy.Ref, bool) {
	name, _, _ := strings.Cut(rule, " ")
	ref, err := policy.ParseRef(name)
	return ref, err == nil
}

// hasForeignRule reports whether one of the rules belongs to a foreign policy.
func (s sight) hasForeignRule(rules []string) bool {
	return slices.ContainsFunc(rules, func(rule string) bool {
		ref, ok := policyOf(rule)
		return ok && !s.ownsPolicy(ref) || !ok && strings.Contains(rule, "/")
	})
}

// rules returns the reader's own rules. Of a foreign rule it returns the policy's name if the rules deny, and else nothing.
func (s sight) rules(all []string, deny bool) (out []string) {
	for _, rule := range all {
		ref, isPolicy := policyOf(rule)
		switch {
		case !s.hasForeignRule([]string{rule}):
			out = append(out, rule)
		case deny && isPolicy && !slices.Contains(out, ref.String()):
			out = append(out, ref.String())
		}
	}
	return out
}

var (
	// objectName finds "shop/web" and "cnp/shop/db". After a dot or a slash, such words are part of a CIDR, a label or a path.
	objectName = regexp.MustCompile(`(?:^|[^\w./-])([a-z0-9][a-z0-9-]*/[\w./=-]*[\w/])`)
	// portOrMask finds the other words of that form: "80/tcp", and the end of "fd00::a/64".
	portOrMask = regexp.MustCompile(`^(\d+(-\d+)?/(?i:tcp|udp|sctp|icmp|icmpv6)|[0-9a-f]{1,4}/\d{1,3})$`)
)

// clusterDNS is the one foreign service that sentences may name. Each pod depends on it.
const clusterDNS = "kube-system/kube-dns"

// namesIn returns the names of objects in a text, with their positions.
func namesIn(text string) (names []string, starts []int) {
	for _, at := range objectName.FindAllStringSubmatchIndex(text, -1) {
		if name := text[at[2]:at[3]]; !portOrMask.MatchString(name) {
			names = append(names, name)
			starts = append(starts, at[2])
		}
	}
	return names, starts
}

// firstForeign returns the position of the first foreign name in a text, or -1. The names in known do not count.
func (s sight) firstForeign(text string, known ...string) int {
	names, starts := namesIn(text)
	for i, name := range names {
		ref, isPolicy := policyOf(name)
		own := isPolicy && s.ownsPolicy(ref) || !isPolicy && s.owns(name)
		if !own && name != clusterDNS && !slices.Contains(known, name) {
			return starts[i]
		}
	}
	return -1
}

// clean reports whether a text names nothing foreign. Use it only for texts that name an object before they tell
// anything about it, and that have no authors.
func (s sight) clean(text string, known ...string) bool { return s.firstForeign(text, known...) < 0 }

// cleanOr returns a text if it is clean, and else the substitute.
func (s sight) cleanOr(text, substitute string) string {
	if s.clean(text) {
		return text
	}
	return substitute
}

// cleanStart returns the sentences of a text before the first one that is not clean. In place of the others it adds more.
func (s sight) cleanStart(text, more string) string {
	at := s.firstForeign(text)
	if at < 0 {
		return text
	}
	end := strings.LastIndex(text[:at], ". ") + 1
	return strings.TrimSpace(text[:end] + " " + more)
}
