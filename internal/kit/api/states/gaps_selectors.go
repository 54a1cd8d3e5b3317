package states

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// foreignSpec has the fields with which the policies of other CNIs select their subjects.
type foreignSpec struct {
	// Calico has texts here, and others have a labelSelector.
	Selector          any `json:"selector"`
	NamespaceSelector any `json:"namespaceSelector"`
	PodSelector       any `json:"podSelector"`
	// Types are the directions in which a policy of Calico applies.
	Types []string `json:"types"`
	// These make a policy of Calico apply to what a node forwards.
	ApplyOnForward bool `json:"applyOnForward"`
	// AppliedTo is Antrea's. Without it, the rules have it.
	AppliedTo []map[string]any `json:"appliedTo"`
	// RedirectFrontend is that of a CiliumLocalRedirectPolicy.
	RedirectFrontend struct {
		Service struct {
			Name      string `json:"serviceName"`
			Namespace string `json:"namespace"`
		} `json:"serviceMatcher"`
		Address struct {
			IP string `json:"ip"`
		} `json:"addressMatcher"`
	} `json:"redirectFrontend"`
}

// isInReach is false for a policy of a namespace that neither end is in.
func isInReach(ref recorded.ForeignRef, a *verdict.Answer) bool {
	isIn := func(p verdict.Party) bool { return p.Endpoint != nil && p.Endpoint.Ref.Namespace == ref.Namespace }
	reachesAll := ref.Namespace == "" || ref.Kind == recorded.LocalRedirect
	return reachesAll || isIn(a.From) || isIn(a.To)
}

func (s *foreignSpec) mayApply(view fsm.View, ref recorded.ForeignRef, a *verdict.Answer) bool {
	betweenPods := a.From.Endpoint != nil && (a.To.Endpoint != nil || a.Service != nil) // the backends are asked too
	switch ref.Kind {
	case recorded.LocalRedirect:
		if finding.Contains[finding.Redirected](a.Assumptions) { // the answer has followed it
			return false
		}
		service := fsm.ServiceRef{Namespace: s.RedirectFrontend.Service.Namespace, Name: s.RedirectFrontend.Service.Name}
		return (a.Service != nil && a.Service.Ref == service) || a.To.Addr.String() == s.RedirectFrontend.Address.IP
	case "HostEndpoint":
		return !betweenPods
	case "EgressFirewall", "EgressNetworkPolicy":
		return !betweenPods && a.From.Endpoint != nil && a.From.Endpoint.Ref.Namespace == ref.Namespace
	}
	mayHaveNode := ref.Namespace == "" && !betweenPods && !s.selectsOnlyPods(ref)
	var ends []*fsm.Endpoint
	for direction, e := range map[string]*fsm.Endpoint{"Egress": a.From.Endpoint, "Ingress": a.To.Endpoint} {
		if len(s.Types) == 0 || slices.Contains(s.Types, direction) {
			ends = append(ends, e)
		}
	}
	return s.ApplyOnForward || mayHaveNode || slices.ContainsFunc(ends, func(e *fsm.Endpoint) bool {
		inScope := e != nil && (ref.Namespace == "" || ref.Namespace == e.Ref.Namespace)
		return inScope && s.maySelect(view, e)
	})
}

// selectsOnlyPods is false if a policy for the whole cluster may apply to nodes. Calico needs a HostEndpoint for that.
func (s *foreignSpec) selectsOnlyPods(ref recorded.ForeignRef) bool {
	mayBeNode := func(to map[string]any) bool { return to["podSelector"] == nil && to["namespaceSelector"] == nil }
	appliesToPods := len(s.AppliedTo) > 0 && !slices.ContainsFunc(s.AppliedTo, mayBeNode)
	return strings.HasSuffix(ref.Group, "projectcalico.org") || s.NamespaceSelector != nil || appliesToPods
}

func (s *foreignSpec) maySelect(view fsm.View, e *fsm.Endpoint) bool {
	pod, namespace := map[string]string{}, map[string]string{}
	maps.Copy(pod, e.Labels)
	if ns, ok := view.Namespace(e.Ref.Namespace); ok {
		maps.Copy(namespace, ns.Labels)
	}
	pod["projectcalico.org/namespace"], namespace["projectcalico.org/name"] = e.Ref.Namespace, e.Ref.Namespace
	isApplied := len(s.AppliedTo) == 0 || slices.ContainsFunc(s.AppliedTo, func(to map[string]any) bool {
		return mayMatch(to["podSelector"], pod) && mayMatch(to["namespaceSelector"], namespace)
	})
	matchesPod := mayMatch(s.Selector, pod) && mayMatch(s.PodSelector, pod)
	return isApplied && matchesPod && mayMatch(s.NamespaceSelector, namespace)
}

// mayMatch takes a selector of Calico, a labelSelector of Kubernetes, or nil.
func mayMatch(selector any, labels map[string]string) bool {
	if text, ok := selector.(string); ok {
		return mayMatchText(text, labels)
	}
	fields, _ := selector.(map[string]any) // else it excludes nothing
	wanted, _ := fields["matchLabels"].(map[string]any)
	for key, value := range wanted {
		if !mayMeet(labels, key, true, []any{value}) {
			return false
		}
	}
	expressions, _ := fields["matchExpressions"].([]any)
	return !slices.ContainsFunc(expressions, func(x any) bool {
		expression, _ := x.(map[string]any)
		key, _ := expression["key"].(string)
		values, _ := expression["values"].([]any)
		return !mayMeet(labels, key, expression["operator"] == "In" || expression["operator"] == "Exists", values)
	})
}

// unseenLabel matches the keys that a pod may have without the log knowing it.
var unseenLabel = regexp.MustCompile(`kubernetes\.io|k8s\.io|^io\.kubernetes|^pc(ns|sa)\.|^projectcalico\.org/|^annotation\.|` +
	`^pod-template-|^controller-|^etcd_node`)

// mayMeet reports whether a label may have one of some values, or without them any value. wanted false negates that.
func mayMeet(labels map[string]string, key string, wanted bool, values []any) bool {
	value, has := labels[key]
	isRecommended := strings.HasPrefix(key, "app.kubernetes.io/")
	if !has && !isRecommended && unseenLabel.MatchString(key) {
		return true
	}
	return wanted == (has && (len(values) == 0 || slices.Contains(values, any(value))))
}

var (
	comparison = regexp.MustCompile(`^([\w./-]+)\s*(==|!=|\sin|\snot in)\s*((?:'[^']*'|"[^"]*")|\{(?:\s*(?:'[^']*'|"[^"]*")\s*,?)+\s*\})$`)
	presence   = regexp.MustCompile(`^(!?)\s*has\(\s*([\w./-]+)\s*\)$`)
	quoted     = regexp.MustCompile(`'[^']*'|"[^"]*"`)
	call       = regexp.MustCompile(`\w+\([^()]*\)`)
)

// mayMatchText reads alternatives of simple terms. Anything else may match.
func mayMatchText(selector string, labels map[string]string) bool {
	hasOperator := func(text string) bool { return strings.ContainsAny(text, "&|") }
	hasGroups := strings.Contains(call.ReplaceAllString(selector, ""), "(")
	if hasGroups || slices.ContainsFunc(quoted.FindAllString(selector, -1), hasOperator) {
		return true
	}
	excludes := func(term string) bool {
		term = strings.TrimSpace(term)
		if m := presence.FindStringSubmatch(term); m != nil {
			return !mayMeet(labels, m[2], m[1] == "", nil)
		}
		m := comparison.FindStringSubmatch(term)
		if m == nil {
			return false
		}
		var values []any
		for _, text := range quoted.FindAllString(m[3], -1) {
			values = append(values, text[1:len(text)-1])
		}
		return !mayMeet(labels, m[1], m[2] == "==" || strings.TrimSpace(m[2]) == "in", values)
	}
	return slices.ContainsFunc(strings.Split(selector, "||"), func(terms string) bool {
		return !slices.ContainsFunc(strings.Split(terms, "&&"), excludes)
	})
}
