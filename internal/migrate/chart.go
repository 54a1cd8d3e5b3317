package migrate

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"
)

// chart says which values varve's chart accepts.
type chart struct {
	schema   *jsonschema.Schema
	defaults map[string]any // by path
	needs    []struct {
		Values []string
		Needs  map[string]string
		Warn   bool
	}
}

func loadChart(files fs.FS) (*chart, error) {
	schemaText, err1 := fs.ReadFile(files, "varve/values.schema.json")
	defaultsText, err2 := fs.ReadFile(files, "varve/files/defaults.json")
	needsText, err3 := fs.ReadFile(files, "varve/files/needs.yaml")
	c := &chart{}
	if err := errors.Join(err1, err2, err3, yaml.Unmarshal(defaultsText, &c.defaults), yaml.Unmarshal(needsText, &c.needs)); err != nil {
		return nil, err
	}
	schema, err := jsonschema.UnmarshalJSON(bytes.NewReader(schemaText))
	if err != nil {
		return nil, err
	}
	const name = "urn:varve:values"
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource(name, schema); err != nil {
		return nil, err
	}
	c.schema, err = compiler.Compile(name)
	return c, err
}

// within reports whether a path is parent, or below it.
func within(path, parent string) bool { return strings.HasPrefix(path+".", parent+".") }

// owner returns the path of the chart's value that has this path, or "".
func (c *chart) owner(path string) string {
	for own := range c.defaults {
		if within(path, own) {
			return own
		}
	}
	return ""
}

// refusal says why the schema refuses a value, or returns "".
func (c *chart) refusal(path string, value any) string {
	text, err := json.Marshal(nest(map[string]any{path: value}))
	if err != nil {
		return "it cannot be written as JSON"
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err == nil {
		err = c.schema.Validate(document)
	}
	if err == nil {
		return ""
	}
	// The last line has the innermost cause, after its place.
	lines := strings.Split(err.Error(), "\n")
	_, cause, _ := strings.Cut(lines[len(lines)-1], "': ")
	return "varve's chart refuses it (" + strings.TrimSuffix(cause, ", <nil>") + ")"
}

// missing returns what the value at path needs, and does not find in values. refuses is false if the chart only warns.
func (c *chart) missing(path string, values map[string]any) (missing []string, refuses bool) {
	for _, rule := range c.needs {
		if !slices.ContainsFunc(rule.Values, func(parent string) bool { return within(path, parent) }) {
			continue
		}
		for _, other := range slices.Sorted(maps.Keys(rule.Needs)) {
			value, ok := values[other]
			if !ok {
				value = c.defaults[other]
			}
			have, want := text(value), rule.Needs[other]
			prefix, open := strings.CutSuffix(want, "...")
			matchesPrefix := open && have != "" && strings.HasPrefix(have, prefix)
			if have != want && !matchesPrefix {
				missing, refuses = append(missing, other+"="+want), refuses || !rule.Warn
			}
		}
	}
	return missing, refuses
}

// nest turns values by path into a tree.
func nest(values map[string]any) map[string]any {
	root := map[string]any{}
	for path, value := range values {
		in, keys := root, strings.Split(path, ".")
		for _, key := range keys[:len(keys)-1] {
			inner, ok := in[key].(map[string]any)
			if !ok {
				inner = map[string]any{}
				in[key] = inner
			}
			in = inner
		}
		in[keys[len(keys)-1]] = value
	}
	return root
}
