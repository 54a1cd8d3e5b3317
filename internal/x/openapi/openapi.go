// Package openapi builds the structural schemas of Kubernetes' CRDs (ADR 157).
package openapi

// Schema is a schema as the API server takes it in JSON.
type Schema = map[string]any

// Object returns the schema of a mapping with some fields.
//
// The API server must never drop an unknown field: a rule that loses a misspelt fromCIDR allows everybody. With
// additionalProperties it keeps the field's name. It still drops the fields inside, for which kubectl refuses the object.
func Object(fields Schema) Schema {
	return Schema{"type": "object", "properties": fields, "additionalProperties": true}
}

// List returns the schema of a list with a limit on its length.
func List(item Schema, most int) Schema {
	return Schema{"type": "array", "items": item, "maxItems": int64(most)}
}

// String returns the schema of any string.
func String() Schema { return Schema{"type": "string"} }

// Bool returns the schema of true and false.
func Bool() Schema { return Schema{"type": "boolean"} }

// Matching returns the schema of a string that matches a regular expression.
func Matching(pattern string) Schema { return Schema{"type": "string", "pattern": pattern} }

// OneOf returns the schema of a string that is one of some words.
func OneOf[S ~string](words []S) Schema {
	var all []any
	for _, word := range words {
		all = append(all, string(word))
	}
	return Schema{"type": "string", "enum": all}
}

// NumberOr returns the schema of an integer from 0 to most, or a string that matches a regular expression.
func NumberOr(most int64, pattern string) Schema {
	return Schema{"x-kubernetes-int-or-string": true, "minimum": int64(0), "maximum": most, "pattern": pattern}
}

// Labels returns the schema of a mapping of strings. A null stays in it: without that label, a selector would match more.
func Labels() Schema {
	return Schema{"type": "object", "additionalProperties": Schema{"type": "string", "nullable": true}}
}

// Anything returns the schema of any value, which the API server stores as it is.
func Anything() Schema { return Schema{"x-kubernetes-preserve-unknown-fields": true} }

// Requiring returns an alternative for each field, which requires that field. They are for anyOf and oneOf.
func Requiring(fields ...string) (alternatives []any) {
	for _, name := range fields {
		alternatives = append(alternatives, Schema{"required": []any{name}})
	}
	return alternatives
}
