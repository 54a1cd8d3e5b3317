// Package pbjson converts protobuf messages to JSON and back, like protojson, but with the same output and
// errors in every build. protojson deliberately changes spaces between builds, so that nobody relies on them.
// But users of an API compare, search and sign the output.
package pbjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Marshal returns the compact JSON of a message, without empty fields.
func Marshal(m proto.Message) ([]byte, error) {
	return compact(protojson.Marshal(m))
}

// MarshalWhole returns the compact JSON of a message, with all fields.
func MarshalWhole(m proto.Message) ([]byte, error) {
	return compact(protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m))
}

func compact(doc []byte, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = json.Compact(&out, doc)
	return out.Bytes(), err
}

// Unmarshal parses JSON into a message. Unknown fields are errors. Errors name the problem and its place,
// without protobuf's prefix.
func Unmarshal(doc []byte, m proto.Message) error {
	err := protojson.Unmarshal(doc, m)
	if err == nil {
		return nil
	}
	text := strings.ReplaceAll(err.Error(), "\u00a0", " ")
	return errors.New(strings.TrimPrefix(text, "proto: "))
}
