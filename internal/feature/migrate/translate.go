package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/input"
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
}

func (s *settings) translate() *translation {
	t := &translation{settings: s, cilium: map[string]any{}, carried: map[string]any{}, causes: map[string][]int{}}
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
			t.lines = append(t.lines, e.Line)
		case !isMap && text(e.value) != text(convert(final, e.value)):
			t.lines = append(t.lines, e.with(Tuning, fmt.Sprintf("%s at %s replaces it", last[e.path].Subject, last[e.path].Place())))
		default:
			e.value = final
			t.lines = append(t.lines, t.judge(e))
		}
	}
	for t.dropOne() {
	}
	if s.found && isOn(t.cilium["kubeProxyReplacement"]) && t.carried["kubeProxyReplacement"] == nil && isEmpty(t.cilium["k8sServiceHost"]) {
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
			applies = applies && cmp.Or(text(t.cilium[other]), text(t.chart.defaults[other])) == want
		}
		if applies {
			t.cilium[path] = plain(n)
			entries = append(entries, entry{Line: Line{Source: impliedSource, Subject: path}, path: path, value: plain(n)})
		}
	}
	return entries
}

// judge returns the next line.
func (t *translation) judge(e entry) Line {
	r, parent := t.known.forValue(e.path)
	own := t.chart.owner(e.path)
	switch {
	case e.path == "encryption.type" && !isOn(t.cilium["encryption.enabled"]):
		return e.with(Tuning, "encryption is switched off")
	case r.To != "":
		return t.carry(e, r, r.To)
	case own != "" && (parent == "" || r.Tuning+r.Always+r.Feature+r.Lacks == ""):
		return t.carry(e, r, e.path)
	case r.Feature != "" && isEmpty(e.value):
		return e.with(Tuning, "it is empty")
	case r.Feature != "" && e.path != parent+".enabled" && e.path != parent:
		if isOn(t.cilium[parent+".enabled"]) {
			return e.with(Lacks, "it is a part of "+parent)
		}
		return e.with(Tuning, parent+" is switched off")
	case parent != "":
		return r.judge(e.Line, e.value)
	case isEmpty(e.value) && (t.known.hasBelow(e.path) || slices.ContainsFunc(slices.Collect(maps.Keys(t.chart.defaults)), func(p string) bool { return within(p, e.path) })):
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
	case slices.Contains(r.Fine, text(value)):
		return l.with(Carries, "varve does so without a value")
	case r.Fine == nil && !isOn(value):
		return l.with(Tuning, switchedOff)
	default:
		return l.with(Lacks, lacks)
	}
}

// variable matches what tools such as Flux and Terraform replace. ${1} belongs to Prometheus.
var variable = regexp.MustCompile(`\$\{[A-Za-z_]|\{\{`)

// carry gives varve's chart a value, if it takes it.
func (t *translation) carry(e entry, r rule, path string) Line {
	def, value := t.chart.defaults[path], e.value
	if isEmpty(value) && (path != "tolerations" || value == nil) {
		return e.with(Tuning, "it is empty")
	}
	if other, ok := r.Map[text(value)]; ok {
		value = other
	}
	if variable.MatchString(text(value)) {
		return e.with(Unknown, "it has a variable; replace that, or set "+path+" yourself")
	}
	if path == "extraEnv" && strings.Contains(text(value), `"CILIUM_`) {
		return e.with(Unknown, "it has settings of Cilium; give them as extraConfig, and the rest as extraEnv")
	}
	if list, ok := value.(string); ok && path == "hubble.metrics.enabled" { // its entries may contain commas
		var entries []any
		for entry := range strings.FieldsSeq(list) {
			entries = append(entries, entry)
		}
		value = entries
	}
	value = convert(value, def)
	if why := t.chart.refusal(path, value); why != "" {
		return e.with(Lacks, fmt.Sprintf("%.60s: %s", text(value), cmp.Or(r.Else, why)))
	}
	note := "as " + path
	if _, isMap := value.(map[string]any); !isMap && len(text(value)) <= 60 {
		note += "=" + text(value)
	}
	if text(value) == text(def) {
		note += ", which is varve's default"
	} else {
		t.carried[path], t.causes[path] = value, append(t.causes[path], len(t.lines))
	}
	if r.Note != "" && (isOn(value) || text(value) != text(e.value)) {
		note += "; " + r.Note
	}
	return e.with(Carries, note)
}

// essential are the values that work in Cilium also without what they need in varve, and are more than tuning.
var essential = []string{"routingMode", "cni.chainingMode", "bpf.datapathMode", "ipv4.enabled", "loadBalancer.algorithm", "hubble.metrics.enabled", "l2announcements.enabled"}

// dropOne takes out a value that varve's chart refuses beside the others. It reports whether there was one.
func (t *translation) dropOne() bool {
	for _, path := range slices.Sorted(maps.Keys(t.carried)) {
		missing := t.chart.missing(path, t.carried)
		if len(missing) == 0 {
			continue
		}
		verdict := Tuning
		if slices.Contains(essential, path) {
			verdict = Lacks
		}
		for _, i := range t.causes[path] {
			t.lines[i] = t.lines[i].with(verdict, fmt.Sprintf("in varve, %s works only with %s", path, strings.Join(missing, ",")))
		}
		delete(t.carried, path)
		return true
	}
	return false
}

func (t *translation) values() map[string]any {
	if !t.found {
		return nil
	}
	return nest(t.carried)
}
