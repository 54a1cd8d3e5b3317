package migrate

import (
	"bytes"
	_ "embed"
	"path"
	"slices"

	"go.yaml.in/yaml/v3"
)

//go:embed cilium.yaml
var ciliumText []byte

// knowledge is the content of cilium.yaml, which explains the fields.
type knowledge struct {
	Defaults   yaml.Node
	Settings   map[string]string
	Conditions map[string]string
	Rules      []rule
}

type rule struct {
	Values, Settings               []string
	Tuning, Always, Feature, Lacks string
	Fine                           []string
	UsedBy                         []string `yaml:"usedBy"`
	To                             string
	Map                            map[string]any
	Note, Else                     string
}

func loadKnowledge() (*knowledge, error) {
	k := &knowledge{}
	d := yaml.NewDecoder(bytes.NewReader(ciliumText))
	d.KnownFields(true)
	return k, d.Decode(k)
}

// forValue returns the rule with the longest path that contains this one, and that path.
func (k *knowledge) forValue(path string) (found rule, parent string) {
	for _, r := range k.Rules {
		for _, p := range r.Values {
			if within(path, p) && len(p) > len(parent) {
				found, parent = r, p
			}
		}
	}
	return found, parent
}

// forSetting returns the first rule for a key of the ConfigMap.
func (k *knowledge) forSetting(key string) (rule, bool) {
	for _, r := range k.Rules {
		if slices.ContainsFunc(r.Settings, func(pattern string) bool { ok, _ := path.Match(pattern, key); return ok }) { // our patterns
			return r, true
		}
	}
	return rule{}, false
}

// hasBelow reports whether a rule is about a value below this path.
func (k *knowledge) hasBelow(path string) bool {
	return slices.ContainsFunc(k.Rules, func(r rule) bool {
		return slices.ContainsFunc(r.Values, func(p string) bool { return p != path && within(p, path) })
	})
}
