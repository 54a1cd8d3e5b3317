package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/dataplane/mtu"
	"github.com/varve-net/varve/internal/x/input"
)

const (
	notKnown    = "varve does not know this setting; check its spelling, and what it does in Cilium"
	switchedOff = "it is switched off"
)

// translation has the verdicts on Cilium's settings, and the values that follow from them.
type translation struct {
	*settings
	lines   []Line
	cilium  map[string]any   // Cilium's values by path, as its chart would see them
	carried map[string]any   // values of varve's chart that differ from its defaults
	causes  map[string][]int // for each of these, the indices of its lines
	// usedBy has the lines whose verdict depends on the objects, by their index, with what these would have.
	usedBy map[int][]string
	// withheld are the values that are left out only because one that they need has a variable.
	withheld map[string]bool
}

func (s *settings) translate() *translation {
	t := &translation{
		settings: s,
		cilium:   map[string]any{},
		carried:  map[string]any{},
		causes:   map[string][]int{},
		usedBy:   map[int][]string{},
		withheld: map[string]bool{},
	}
	last := map[string]entry{}
	for _, e := range s.entries {
		if e.Verdict == "" {
			t.cilium[e.path], last[e.path] = merged(t.cilium[e.path], e.value), e
		}
	}
	for _, e := range slices.Concat(s.entries, t.implied()) {
		_, isMap := e.value.(map[string]any)
		switch final := t.cilium[e.path]; {
		case e.Verdict != "":
			t.add(e.Line, e.usedBy)
		case !isMap && text(e.value) != text(convert(final, e.value)):
			t.lines = append(t.lines, e.with(Tuning, fmt.Sprintf("%s at %s replaces it", last[e.path].Subject, last[e.path].Place())))
		default:
			e.value = final
			t.judge(e)
		}
	}
	t.serveMetrics()
	for t.dropOne() {
	}
	t.dropMismatches()
	t.subtractHeaders()
	t.keepCIDRMeaning()
	noAPIServer := isEmpty(t.cilium["k8sServiceHost"]) && isEmpty(t.cilium["k8s.apiServerURLs"])
	replacesKubeProxy := s.found && isOn(t.cilium["kubeProxyReplacement"])
	if replacesKubeProxy && t.carried["kubeProxyReplacement"] == nil && noAPIServer {
		t.lines = append(t.lines, Line{Source: impliedSource, Subject: "k8sServiceHost"}.with(Unknown,
			"the settings do not have it; without kube-proxy, set it and k8sServicePort to the API server's address"))
	}
	return t
}

const impliedSource = "default of Cilium"

// implied adds those defaults of Cilium that are not varve's, and that matter here.
func (t *translation) implied() (entries []entry) {
	if !t.found {
		return nil
	}
	for key, n := range input.Fields(&t.known.Defaults) {
		path, condition, _ := strings.Cut(key.Value, " if ")
		applies := isEmpty(t.cilium[path])
		for need := range strings.FieldsSeq(condition) {
			other, want, _ := strings.Cut(need, "=")
			applies = applies && (cmp.Or(text(t.cilium[other]), text(t.chart.defaults[other])) == want || t.isUndecided(other))
		}
		if applies {
			t.cilium[path] = plain(n)
			entries = append(entries, entry{Line: Line{Source: impliedSource, Subject: path}, path: path, value: plain(n)})
		}
	}
	return entries
}

// add adds a line. If it needs a decision, and usedBy is set, the objects decide.
func (t *translation) add(l Line, usedBy []string) {
	if usedBy != nil && !l.Verdict.passes() {
		t.usedBy[len(t.lines)] = usedBy
	}
	t.lines = append(t.lines, l)
}

// isUndecided reports whether a value of Cilium has a variable.
func (t *translation) isUndecided(path string) bool {
	return variable.MatchString(text(t.cilium[path]))
}

// unmet returns a condition that keeps a value from having an effect in Cilium, or "".
func (t *translation) unmet(path string) string {
	for _, parent := range slices.Sorted(maps.Keys(t.known.Conditions)) {
		if !within(path, parent) {
			continue
		}
		for condition := range strings.FieldsSeq(t.known.Conditions[parent]) {
			other, want, compares := strings.Cut(condition, "=")
			other, negated := strings.CutSuffix(other, "!")
			have := text(convert(t.cilium[other], false))
			switch {
			case t.isUndecided(other):
			case !compares && !isOn(have):
				return other + " is set"
			case compares && negated && have == want:
				return other + " differs from " + want
			case compares && !negated && have != want:
				return other + " is " + want
			}
		}
	}
	return ""
}

// judge adds the lines for a value.
func (t *translation) judge(e entry) {
	r, parent := t.known.forValue(e.path)
	switch condition := t.unmet(e.path); {
	case condition != "":
		t.add(e.with(Tuning, "in Cilium, it has no effect unless "+condition), nil)
	case e.path == "forceDeviceDetection" && isOn(e.value) && onlyExclusions.MatchString(text(t.cilium["devices"])):
		t.add(e.with(Carries, "varve does so if devices has only exclusions"), nil)
	case r.To != "":
		t.carry(e, r, r.To)
	case t.chart.owner(e.path) != "" && (parent == "" || r.Tuning+r.Always+r.Feature+r.Lacks == ""):
		t.carry(e, r, e.path)
	default:
		t.add(t.notCarried(e, r, parent), r.UsedBy)
	}
}

// onlyExclusions matches the text of a string or list whose entries all begin with "!".
var onlyExclusions = regexp.MustCompile(`^[\[" ]*(![^" ,]+[\]", ]*)+$`)

// notCarried returns the line for a value that gives no value of varve's chart. r is the rule for parent.
func (t *translation) notCarried(e entry, r rule, parent string) Line {
	switch {
	case r.Feature != "" && isEmpty(e.value):
		return e.with(Tuning, "it is empty")
	case r.Feature != "" && e.path != parent+".enabled" && e.path != parent:
		if t.isUndecided(parent + ".enabled") {
			return e.with(Unknown, "it depends on "+parent+".enabled, which has a variable")
		}
		if isOn(t.cilium[parent+".enabled"]) {
			return e.with(Lacks, "it is a part of "+parent)
		}
		return e.with(Tuning, parent+" is switched off")
	case parent != "":
		return r.judge(e.Line, e.value)
	case isEmpty(e.value) && (t.known.hasBelow(e.path) ||
		slices.ContainsFunc(slices.Collect(maps.Keys(t.chart.defaults)), func(p string) bool { return within(p, e.path) })):
		return e.with(Tuning, "it is empty")
	}
	return e.with(Unknown, notKnown)
}

// judge is for a setting that gives no value of varve's chart.
func (r rule) judge(l Line, value any) Line {
	switch lacks := r.Lacks + r.Feature; {
	case r.Tuning != "":
		return l.with(Tuning, r.Tuning)
	case r.Always != "" && isOn(value):
		return l.with(Carries, r.Always)
	case r.Always != "":
		return l.with(Tuning, r.Always)
	case lacks == "":
		return l.with(Unknown, notKnown)
	case isEmpty(value):
		return l.with(Tuning, "it is empty")
	case variable.FindString(text(value)) == text(value):
		return l.with(Unknown, "it has a variable; if it asks for this: "+lacks)
	case slices.Contains(r.Fine, text(value)):
		return l.with(Carries, "varve does so without a value")
	case r.Fine == nil && !isOn(value):
		return l.with(Tuning, switchedOff)
	default:
		return l.with(Lacks, lacks)
	}
}

// variable matches what tools such as Flux and Terraform replace. ${1} belongs to Prometheus.
var variable = regexp.MustCompile(`\$\{[A-Za-z_][^}]*\}?|\{\{[^}]*\}*`)

// carry gives varve's chart those parts of a value that it takes, and adds the lines.
func (t *translation) carry(e entry, r rule, path string) {
	def, value := t.chart.defaults[path], e.value
	if isEmpty(value) && (path != "tolerations" || value == nil) {
		t.add(e.with(Tuning, "it is empty"), nil)
		return
	}
	if other, ok := r.Map[text(value)]; ok {
		value = other
	}
	if path == hubbleMetrics || path == "devices" {
		value = words(value)
	}
	if !isTemplate(value) {
		value = convert(value, def)
	}
	parts := sieve{chart: t.chart, entry: e, path: path, advice: r.Else}
	value = parts.keep(path, value)
	if value != nil {
		note := "as " + path
		if _, isMap := value.(map[string]any); !isMap && len(text(value)) <= 60 {
			note += "=" + text(value)
		}
		if text(value) == text(def) {
			note += ", which is varve's default"
		} else {
			t.carried[path], t.causes[path] = merged(t.carried[path], value), append(t.causes[path], len(t.lines))
		}
		if r.Note != "" && (isOn(value) || text(value) != text(e.value)) {
			note += "; " + r.Note
		}
		t.add(e.with(Carries, note), nil)
	}
	t.lines = append(t.lines, parts.left...)
}

// isTemplate reports whether a value is a text with a variable that may contain spaces.
func isTemplate(value any) bool {
	s, _ := value.(string)
	return strings.Contains(s, "{{")
}

// words splits a text, or the texts of a list, at spaces. Cilium's chart joins such lists with spaces.
func words(value any) (out []any) {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	for _, item := range items {
		if s, isText := item.(string); !isText || isTemplate(s) {
			out = append(out, item)
		} else {
			for word := range strings.FieldsSeq(s) {
				out = append(out, word)
			}
		}
	}
	return out
}

// serveMetrics opens the port for metrics if Cilium has served Hubble's, which it does without prometheus.enabled.
func (t *translation) serveMetrics() {
	const enabled = "prometheus.enabled"
	if t.carried[hubbleMetrics] == nil || t.carried[enabled] != nil {
		return
	}
	t.carried[enabled] = true
	for _, i := range t.causes[hubbleMetrics] {
		t.lines[i].Note += "; that works only with " + enabled + "=true, so the values have it too"
	}
}

// subtractHeaders turns Cilium's MTU, which is that of the underlay, into varve's, which is that of pods.
func (t *translation) subtractHeaders() {
	const path = "MTU"
	if t.carried[path] == nil {
		return
	}
	size, err := strconv.Atoi(text(t.carried[path]))
	if err != nil {
		t.drop(path, Unknown,
			"it has a variable; Cilium's MTU is that of the underlay, and varve's that of pods, so leave it out or subtract the tunnel's headers")
		return
	}
	encrypted := isOn(t.inForce("encryption.enabled"))
	underlay := mtu.Underlay{
		MTU:       size,
		IPv6:      isOn(t.inForce("ipv6.enabled")),
		Encrypted: encrypted,
		Tunnelled: encrypted || text(t.inForce("routingMode")) != "native",
	}
	t.carried[path] = underlay.Containers()
	for _, i := range t.causes[path] {
		t.lines[i].Note = fmt.Sprintf("as MTU=%d; Cilium's value is that of the underlay, and varve's that of pods", underlay.Containers())
	}
}

// essential are the values that work in Cilium also without what they need in varve, and are more than tuning.
var essential = []string{"routingMode", "cni.chainingMode", "bpf.datapathMode", "loadBalancer.algorithm", "l2announcements.enabled"}

// dropOne takes out a value that varve's chart refuses beside the others. It reports whether there was one.
func (t *translation) dropOne() bool {
	for _, path := range slices.Sorted(maps.Keys(t.carried)) {
		missing, refuses := t.chart.missing(path, t.carried)
		if len(missing) == 0 {
			continue
		}
		verdict, note := Tuning, fmt.Sprintf("in varve, %s works only with %s", path, strings.Join(missing, ","))
		if slices.Contains(essential, path) {
			verdict = Lacks
		}
		needed := false // the user will set a missing value by hand
		for _, need := range missing {
			other, want, _ := strings.Cut(need, "=")
			if t.isUndecided(other) || t.withheld[other] {
				verdict, note, needed = Unknown, note+"; that depends on a variable, so set both yourself", true
				break
			}
			needed = needed || (want == "..." && !isEmpty(t.cilium[other]))
		}
		if needed && !refuses {
			continue
		}
		t.withheld[path] = verdict == Unknown
		t.drop(path, verdict, note)
		return true
	}
	return false
}

// drop takes a value out, and changes its lines.
func (t *translation) drop(path string, verdict Verdict, note string) {
	for _, i := range t.causes[path] {
		t.lines[i] = t.lines[i].with(verdict, note)
	}
	delete(t.carried, path)
}

// inForce returns a value as varve's chart will see it.
func (t *translation) inForce(path string) any {
	if value, ok := t.carried[path]; ok {
		return value
	}
	return t.chart.defaults[path]
}

func (t *translation) values() map[string]any {
	if !t.found {
		return nil
	}
	return nest(t.carried)
}
