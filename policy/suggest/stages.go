package suggest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

var (
	// stageKey matches the keys with which rollouts and operators say what a pod does at present.
	stageKey = regexp.MustCompile(
		`(?i)role$|(^|[-_./])(track|slot|colou?r|release|channel|stage|phase|state|status|variant|lane|deploy(ment)?|rollout)([-_]type)?$`,
	)
	// flagKey matches the keys that say the same with true and false, such as "canary" and "vault-active".
	flagKey = regexp.MustCompile(`(?i)(^|[-_./]|is)(canary|stable|preview|active|leader|primary|master|standby|sealed|initiali[sz]ed)$`)
	// stagedName matches the name of an application that ends in a stage.
	stagedName = regexp.MustCompile(`-(stable|canary|blue|green)$`)
)

// nextStages has the stages of rollouts, each with the one that the pods of the next version have.
var nextStages = map[string]string{
	"stable": "canary", "canary": "stable", "baseline": "canary",
	"blue": "green", "green": "blue",
	"active": "preview", "preview": "active", "inactive": "active",
}

// isStage reports whether a label names a stage of a rollout. With other keys, as in team=blue, it names a workload.
func isStage(key, value string) bool {
	byStageKey := nextStages[strings.ToLower(value)] != "" && stageKey.MatchString(key)
	byEnvironment := (value == "stable" || value == "canary") && slices.Contains([]string{"env", "environment", "tier"}, key)
	byFlag := (value == "true" || value == "false") && flagKey.MatchString(key)
	return byStageKey || byEnvironment || byFlag
}

// keepStages puts back the stages that tell a workload from another one, such as track=stable beside track=daily.
func (v *version) keepStages(stable Workload, neighbours []Workload) Workload {
	out := Workload{stable.Namespace, maps.Clone(stable.Labels)}
	for key, value := range v.Labels {
		isOther := func(other Workload) bool {
			has, ok := other.Labels[key]
			return ok && !mayChange(key, has) && Selector{Labels: stable.Labels}.Matches(other)
		}
		if isStage(key, value) && slices.ContainsFunc(neighbours, isOther) {
			out.Labels[key] = value
		}
	}
	return out
}

// withNextStages adds the flows that the next version of a workload will have, if its selector needs a stage.
func (all groups) withNextStages(flows []Flow) (out []Flow) {
	stages := func(p Party) []Party {
		if p.Workload == nil {
			return []Party{p}
		}
		next := Workload{p.Workload.Namespace, maps.Clone(p.Workload.Labels)}
		for key, value := range all.byVersion[p.Workload.key()].Labels {
			if nextStages[value] != "" && isStage(key, value) {
				next.Labels[key] = nextStages[value]
			}
		}
		if maps.Equal(next.Labels, p.Workload.Labels) {
			return []Party{p}
		}
		later := p
		later.Workload = &next
		return []Party{p, later}
	}
	for _, f := range flows {
		out = append(out, f.Between(stages(f.From), stages(f.To))...)
	}
	return out
}

// Between returns a copy of the flow for each pair of a client and a server. Only the first one keeps the count.
func (f Flow) Between(clients, servers []Party) (all []Flow) {
	for _, from := range clients {
		for _, to := range servers {
			f.From, f.To = from, to
			all = append(all, f)
			f.Evidence.Count = 0
		}
	}
	return all
}
