package migrate

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// readSetting reads a key of the ConfigMap, which is also the name of a flag.
func (s *settings) readSetting(place Line, key string, value any) {
	if values := valuesInSetting(key, text(value)); len(values) > 0 {
		for _, path := range slices.Sorted(maps.Keys(values)) {
			s.entries = append(s.entries, entry{Line: place, path: path, value: values[path]})
		}
		return
	}
	targets := strings.Fields(s.known.Settings[key])
	if len(targets) == 0 {
		r, ok := s.known.forSetting(key)
		if !ok {
			s.problem(place.with(Unknown, notKnown))
		} else {
			s.entries = append(s.entries, entry{Line: r.judge(place, value), usedBy: r.UsedBy})
		}
		return
	}
	if len(targets) > 1 && variable.MatchString(text(value)) {
		targets = []string{strings.Split(targets[0], "=")[0]} // the switch
	}
	if len(targets) > 1 && !isOn(value) {
		s.problem(place.with(Tuning, switchedOff))
		return
	}
	for _, target := range targets {
		e := entry{Line: place, value: value}
		var fixed string
		e.path, fixed, _ = strings.Cut(target, "=")
		if fixed != "" {
			e.value = fixed
		}
		s.entries = append(s.entries, e)
	}
}

// valuesInSetting returns the values, by path, from which Cilium's chart composes the text of a key.
// It returns nil for a key that has its value unchanged.
func valuesInSetting(key, content string) map[string]any {
	switch key {
	case "log-opt":
		return logOptions(content)
	case "ipsec-key-file":
		return map[string]any{"encryption.ipsec.keyFile": content[strings.LastIndex(content, "/")+1:]}
	case "unmanaged-pod-watcher-interval":
		const restart = "operator.unmanagedPodWatcher.restart"
		if variable.MatchString(content) {
			return map[string]any{restart: content}
		}
		return map[string]any{restart: isOn(strings.TrimSuffix(content, "s"))}
	}
	return nil
}

// logOptions reads the key log-opt. The chart writes it as JSON, and a flag has the form format=json,level=debug.
func logOptions(content string) map[string]any {
	options := map[string]any{}
	if json.Unmarshal([]byte(content), &options) != nil {
		for option := range strings.SplitSeq(content, ",") {
			name, value, _ := strings.Cut(option, "=")
			options[name] = value
		}
	}
	if isEmpty(content) || len(options) == 0 {
		return map[string]any{"logOptions": nil}
	}
	values := map[string]any{}
	for name, value := range options {
		values["logOptions."+keyInPath(name)] = value
	}
	return values
}
