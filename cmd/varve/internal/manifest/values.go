package manifest

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/kit/setting"
)

// value is a value of the chart, or a group of values. Only a group has no Default.
type value struct {
	setting.Setting
	section string // the heading that begins here, if any
	key     string
	below   []*value
}

// chartValues returns the values and groups in the order of values.yaml.
// A group stands where its entry is, or else where its first value is.
func chartValues() (all []*value) {
	byPath := map[string]*value{"": {}}
	paths := map[string]string{} // by flag
	for _, s := range agentflags.Settings() {
		if s.Path == "" {
			continue
		}
		byPath[s.Path] = &value{Setting: *s}
		all = append(all, byPath[s.Path])
		if s.Flag != nil {
			paths["--"+s.Flag.Name] = s.Path
		}
	}
	for _, v := range all {
		if v.Flag != nil {
			v.Default = cmp.Or(v.Default, defaultOf(v.Flag))
			v.Comment = cmp.Or(v.Comment, commentOf(v.Flag, paths))
		}
		place(v, byPath)
	}
	var heading setting.Heading
	for _, v := range byPath[""].below {
		if v.Heading != heading {
			heading = v.Heading
			v.section = strings.TrimSuffix(v.Heading.Title+"; "+v.Heading.Note, "; ")
		}
	}
	return flatten(byPath[""].below)
}

// place puts a value into its group. It makes the groups that have no entry.
func place(v *value, byPath map[string]*value) {
	dot := strings.LastIndex(v.Path, ".")
	path := v.Path[:max(dot, 0)]
	if byPath[path] == nil {
		byPath[path] = &value{Setting: setting.Setting{Heading: v.Heading, Path: path}}
		place(byPath[path], byPath)
	}
	v.key = v.Path[dot+1:]
	byPath[path].below = append(byPath[path].below, v)
}

func flatten(tree []*value) (all []*value) {
	for _, v := range tree {
		all = append(append(all, v), flatten(v.below)...)
	}
	return all
}

var (
	zeroUnits = regexp.MustCompile(`(h)0m0s$|(m)0s$`)
	flagName  = regexp.MustCompile(`--[-a-z0-9]+`)
)

// defaultOf returns the default of a flag in YAML.
func defaultOf(f *pflag.Flag) string {
	if f.Value.Type() != "string" {
		return zeroUnits.ReplaceAllString(f.DefValue, "$1$2")
	}
	text, _ := yaml.Marshal(f.DefValue) // fails for no string
	return strings.TrimSpace(string(text))
}

// commentOf returns the help of a flag, with the paths of values in place of their flags.
func commentOf(f *pflag.Flag, paths map[string]string) string {
	_, usage := pflag.UnquoteUsage(f)
	usage = strings.TrimPrefix(usage, "with --kubernetes: ")
	return flagName.ReplaceAllStringFunc(usage, func(name string) string { return cmp.Or(paths[name], name) })
}
