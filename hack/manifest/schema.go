package main

import (
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"sigs.k8s.io/yaml"
)

//go:embed types.yaml
var typesText []byte

type object = map[string]any

// describe returns the schema for a values.yaml, and the default of each value by its path.
func describe(text []byte) (schema, defaults object, err error) {
	var values object
	d := describer{defaults: object{}}
	if err := errors.Join(yaml.UnmarshalStrict(text, &values), yaml.Unmarshal(typesText, &d.types)); err != nil {
		return nil, nil, err
	}
	properties := d.properties("", values)
	for path := range d.types {
		if _, ok := d.defaults[path]; !ok {
			d.errs = append(d.errs, fmt.Errorf("types.yaml: %s is not in values.yaml", path))
		}
	}
	// A parent chart passes its global values, and perhaps the condition of its dependency.
	properties["global"], properties["enabled"] = object{"type": "object"}, object{"const": true}
	return object{
		"$schema": "http://json-schema.org/draft-07/schema#", "$comment": "Written by make manifest, from values.yaml and hack/manifest/types.yaml.",
		"type": "object", "additionalProperties": false, "properties": properties,
	}, d.defaults, errors.Join(d.errs...)
}

type describer struct {
	types    map[string]object
	defaults object
	errs     []error
}

func (d *describer) properties(prefix string, values object) object {
	out := object{}
	for key, value := range values {
		out[key] = d.schema(prefix+key, value)
	}
	return out
}

// schema describes one value. Each may be null, which stays in the values of an upgrade with --reuse-values.
// Numbers and booleans may be in quotes, and "" is a number's default.
func (d *describer) schema(path string, value any) object {
	given, described := d.types[path]
	var s object
	switch v := value.(type) {
	case bool:
		s = object{"enum": []any{true, false, "true", "false"}}
	case float64:
		s = object{"type": []any{"integer", "string"}, "pattern": "^(0|-1|[1-9][0-9]*)?$", "minimum": 0}
	case string:
		s = object{"type": []any{"string"}}
	case []any:
		s = object{"type": []any{"array"}}
	case object:
		if len(v) > 0 && !described {
			return object{"type": []any{"object", "null"}, "additionalProperties": false, "properties": d.properties(path+".", v)}
		}
		s = object{"type": []any{"object"}}
	default:
		d.errs = append(d.errs, fmt.Errorf("values.yaml: %s has no default", path))
		return nil
	}
	if kind := reflect.TypeOf(value).Kind(); !described && (kind == reflect.Slice || kind == reflect.Map) {
		d.errs = append(d.errs, fmt.Errorf("types.yaml: %s is missing; say what its entries are", path))
	}
	d.defaults[path] = value
	if given["enum"] != nil {
		s = object{}
	}
	maps.Copy(s, given)
	for keyword, null := range (object{"type": "null", "enum": nil}) {
		if list, ok := s[keyword].([]any); ok {
			s[keyword] = append(slices.Clone(list), null)
		}
	}
	return s
}
