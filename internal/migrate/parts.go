package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const hubbleMetrics = "hubble.metrics.enabled"

// sieve separates the parts of a value that varve takes from the others, so that one part does not take the rest with it.
type sieve struct {
	chart *chart
	entry entry
	// path is that of varve's value, and advice says what to do if the chart refuses a part.
	path, advice string
	left         []Line // about the parts that are left out
}

// keep returns what varve takes of the value at path, or nil.
func (s *sieve) keep(path string, value any) any {
	switch whole := value.(type) {
	case map[string]any:
		kept := map[string]any{}
		for _, key := range slices.Sorted(maps.Keys(whole)) {
			inner := whole[key]
			if _, isList := inner.([]any); isList && !isEmpty(inner) && !strings.Contains(key, ".") {
				inner = s.keep(path+"."+key, inner)
				if inner != nil {
					kept[key] = inner
				}
			} else if s.takes(path, map[string]any{key: inner}) {
				kept[key] = inner
			}
		}
		if len(kept) > 0 {
			return kept
		}
	case []any:
		return s.keepItems(path, whole)
	default:
		if s.takes(path, value) {
			return value
		}
	}
	return nil
}

func (s *sieve) keepItems(path string, items []any) any {
	def, kept, metrics := s.chart.defaults[path], []any{}, map[string]bool{}
	for _, item := range items {
		if path == hubbleMetrics {
			item = s.withServedOptions(text(item))
		}
		if !s.takes(path, convert([]any{item}, def)) {
			continue
		}
		if name, _, _ := strings.Cut(text(item), ":"); path == hubbleMetrics {
			if metrics[name] {
				s.leave(Invalid, item, "the metric is given twice; join its options")
				continue
			}
			if strings.HasPrefix(name, "http") && (metrics["http"] || metrics["httpV2"]) {
				s.leave(Invalid, item, "http and httpV2 exclude each other; give only one")
				continue
			}
			metrics[name] = true
		}
		kept = append(kept, item)
	}
	if len(kept) > 1 && s.chart.refusal(path, kept) != "" { // the chart takes only one
		s.leave(Lacks, kept[1:], cmp.Or(s.advice, "varve takes only one"))
		kept = kept[:1]
	}
	if len(kept) == 0 && len(items) > 0 {
		return nil
	}
	return convert(kept, def)
}

// withServedOptions returns a metric of Hubble without the options and labels that varve lacks.
func (s *sieve) withServedOptions(metric string) string {
	serves := func(metric string) bool { return s.chart.refusal(hubbleMetrics, []any{metric}) == "" }
	name, options, _ := strings.Cut(metric, ":")
	if serves(metric) || !serves(name) {
		return metric
	}
	var kept []string
	for option := range strings.SplitSeq(options, ";") {
		key, values, hasValues := strings.Cut(option, "=")
		separator := "|"
		if key == "labelsContext" {
			separator = ","
		}
		if hasValues {
			key += "="
		}
		served := slices.DeleteFunc(strings.Split(values, separator), func(value string) bool {
			return option == "" || !s.takes(hubbleMetrics, []any{name + ":" + key + value})
		})
		if len(served) > 0 {
			kept = append(kept, key+strings.Join(served, separator))
		}
	}
	return strings.TrimSuffix(name+":"+strings.Join(kept, ";"), ":")
}

// takes reports whether varve takes a part of a value. If not, it adds a line.
func (s *sieve) takes(path string, part any) bool {
	shown := part
	if list, ok := part.([]any); ok && len(list) == 1 {
		shown = list[0]
	}
	if variable.MatchString(text(part)) {
		s.leave(Unknown, shown, "it has a variable; replace that, or set "+s.path+" yourself")
	} else if path == "extraEnv" && strings.Contains(text(part), `"CILIUM_`) {
		s.leave(Unknown, shown, "it is a setting of Cilium; give it as extraConfig")
	} else if why := s.chart.refusal(path, part); why != "" {
		s.leave(Lacks, shown, cmp.Or(s.advice, why))
	} else if why := agentRefusal(path, shown); why != "" {
		s.leave(Invalid, shown, why)
	} else {
		return true
	}
	return false
}

func (s *sieve) leave(verdict Verdict, part any, note string) {
	s.left = append(s.left, s.entry.with(verdict, fmt.Sprintf("%.80s: %s", text(part), note)))
}
