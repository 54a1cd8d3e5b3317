package plugin

import (
	"encoding/json"
	"reflect"
	"slices"
)

// keepAppended returns conf with the plugins that others, such as Istio, have added after varve's in old. If that has
// the same meaning as old, it returns old, so that two programs do not write the file in turns.
func keepAppended(conf, old []byte) []byte {
	var ours, theirs map[string]any
	if json.Unmarshal(conf, &ours) != nil || json.Unmarshal(old, &theirs) != nil {
		return conf
	}
	is := func(kind string) func(any) bool {
		return func(plugin any) bool { fields, _ := plugin.(map[string]any); return fields["type"] == kind }
	}
	plugins, _ := ours["plugins"].([]any)
	appended, _ := theirs["plugins"].([]any)
	own := slices.IndexFunc(appended, is(Plugin))
	if own < 0 {
		return conf
	}
	appended = slices.DeleteFunc(slices.Clone(appended[own:]), func(p any) bool { return is(Plugin)(p) || is(portmap)(p) })
	if len(appended) == 0 {
		return conf
	}
	ours["plugins"] = append(plugins, appended...)
	if reflect.DeepEqual(ours, theirs) {
		return old
	}
	both, err := json.MarshalIndent(ours, "", "  ")
	if err != nil {
		return conf
	}
	return append(both, '\n')
}
