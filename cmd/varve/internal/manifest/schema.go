package manifest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

type object = map[string]any

// describe returns the schema of the values, and the default of each value by its path.
func describe(values []*value) (schema, defaults object, err error) {
	// A parent chart passes its global values, and perhaps the condition of its dependency.
	top := object{"global": object{"type": "object"}, "enabled": object{"const": true}}
	groups := map[string]object{"": top} // their properties, by their path and a dot
	defaults = object{}
	for _, v := range values {
		properties := groups[strings.TrimSuffix(v.Path, v.key)]
		if properties[v.key] != nil {
			return nil, nil, fmt.Errorf("%s: two settings have this path", v.Path)
		}
		if v.Default == "" {
			groups[v.Path+"."] = object{}
			properties[v.key] = object{"type": []any{"object", "null"}, "additionalProperties": false, "properties": groups[v.Path+"."]}
			continue
		}
		properties[v.key], defaults[v.Path], err = describeValue(v)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", v.Path, err)
		}
	}
	return object{
		"$schema": "http://json-schema.org/draft-07/schema#", "$comment": generated,
		"type": "object", "additionalProperties": false, "properties": top,
	}, defaults, nil
}

// describeValue returns the schema and the default of one value. Each may be null, which stays in the values of an
// upgrade with --reuse-values. Numbers and booleans may be in quotes, and "" is a number's default.
func describeValue(v *value) (s object, preset any, err error) {
	var given object
	err = errors.Join(yaml.Unmarshal([]byte(v.Default), &preset), yaml.UnmarshalStrict([]byte("{"+v.Schema+"}"), &given))
	if err != nil {
		return nil, nil, err
	}
	switch preset.(type) {
	case bool:
		s = object{"enum": []any{true, false, "true", "false"}}
	case float64:
		s = object{"type": []any{"integer", "string"}, "pattern": "^(0|-1|[1-9][0-9]*)?$", "minimum": 0}
	case string:
		s = object{"type": []any{"string"}}
	case []any:
		s = object{"type": []any{"array"}}
	case object:
		s = object{"type": []any{"object"}}
	default:
		return nil, nil, errors.New("it has no default")
	}
	if strings.ContainsAny(v.Default[:1], "[{") && v.Schema == "" {
		return nil, nil, errors.New("it has no schema; say what its entries are")
	}
	if given["enum"] != nil {
		s = object{}
	}
	maps.Copy(s, given)
	for keyword, null := range (object{"type": "null", "enum": nil}) {
		if list, ok := s[keyword].([]any); ok {
			s[keyword] = append(slices.Clone(list), null)
		}
	}
	return s, preset, nil
}
