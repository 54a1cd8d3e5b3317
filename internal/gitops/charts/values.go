package charts

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/x/input"
)

// Values are those of a release. They reach helm as a file; only the integers of parameters need a flag.
type Values map[string]any

// unmarshal reads YAML by the rules of Helm, within the limits of all input.
func unmarshal(text []byte, to any) error {
	root, unread, err := input.Settings(text)
	switch {
	case err != nil || root == nil:
		return err
	case unread != nil:
		return errors.New("it has several documents")
	}
	return yaml.Unmarshal(input.OneLine(root), to)
}

var errEncrypted = errors.New("some are encrypted")

// Merge adds a file of values, as a further --values does.
func (v Values) Merge(text []byte) error {
	if bytes.Contains(text, []byte("ENC[")) {
		return errEncrypted
	}
	var more map[string]any
	if err := unmarshal(text, &more); err != nil {
		return err
	}
	v.Add(more)
	return nil
}

// Add adds values that are parsed. As in Flux, v then shares the lists of more, and the maps that only more has. So a
// later [Values.Set] within them changes both.
func (v Values) Add(more Values) {
	for key, value := range more {
		inner, isMap := value.(map[string]any)
		earlier, wasMap := v[key].(map[string]any)
		if isMap && wasMap {
			both := maps.Clone(earlier)
			Values(both).Add(inner)
			value = both
		}
		v[key] = value
	}
}

var special = regexp.MustCompile(`[\\.,=\[]`)

// integers returns PATH=VALUE for each integer that a parameter has set, sorted. From a file Helm would read a float,
// which templates print and compare otherwise.
func (v Values) integers() (all []string) {
	var visit func(path string, value any)
	visit = func(path string, value any) {
		switch value := value.(type) {
		case int64:
			all = append(all, fmt.Sprintf("%s=%d", path[1:], value))
		case []any:
			for i, item := range value {
				visit(fmt.Sprintf("%s[%d]", path, i), item)
			}
		case map[string]any:
			for key, item := range value {
				visit(path+"."+special.ReplaceAllString(key, `\$0`), item)
			}
		}
	}
	visit("", map[string]any(v))
	slices.Sort(all)
	return all
}

// Parameter is one value, with the path and the syntax of Helm's --set.
type Parameter struct {
	Path, Value string
	// IsString is for --set-string. IsLiteral also takes commas, braces and backslashes as they are.
	IsString, IsLiteral bool
}

const maxIndex = 1024

var (
	pathSyntax = regexp.MustCompile(`(?s)^(\\.|[^\\.,=\[])+(\[\d+\])*(\.(\\.|[^\\.,=\[])+(\[\d+\])*)*$`)
	pathStep   = regexp.MustCompile(`(?s)\[\d+\]|(\\.|[^\\.\[])+`)
	listItem   = regexp.MustCompile(`(?s)((?:\\.|[^\\,}])*)[,}]`)
	listSyntax = regexp.MustCompile(`(?s)^\{(\\.|[^\\}])*\}$`)
	textSyntax = regexp.MustCompile(`(?s)^((\\.|[^\\,{])(\\.|[^\\,])*)?$`)
	escaped    = regexp.MustCompile(`(?s)\\(.)`)
)

// Set sets one value. It refuses a parameter that would set several.
func (v Values) Set(p Parameter) error {
	steps := pathStep.FindAllString(p.Path, -1)
	if !pathSyntax.MatchString(p.Path) || len(steps) > input.MaxDepth {
		return fmt.Errorf("%.200q is no path of a value", p.Path)
	}
	value, err := p.value()
	if err == nil {
		_, err = set(map[string]any(v), steps, value)
	}
	if err != nil {
		return fmt.Errorf("the values for %.200q: %w", p.Path, err)
	}
	return nil
}

func (p Parameter) value() (any, error) {
	switch {
	case strings.Contains(p.Value, "ENC["):
		return nil, errEncrypted
	case p.IsLiteral:
		return p.Value, nil
	case textSyntax.MatchString(p.Value):
		return p.typed(p.Value), nil
	case !listSyntax.MatchString(p.Value):
		return nil, errors.New("a comma, brace or backslash is not escaped")
	}
	var list []any
	for _, match := range listItem.FindAllStringSubmatch(p.Value[1:], -1) {
		list = append(list, p.typed(match[1]))
	}
	return list, nil
}

func (p Parameter) typed(text string) any {
	text = escaped.ReplaceAllString(text, "$1")
	number, err := strconv.ParseInt(text, 10, 64)
	switch lower := strings.ToLower(text); {
	case p.IsString:
		return text
	case lower == "true" || lower == "false":
		return lower == "true"
	case lower == "null":
		return nil
	case err == nil && (text == "0" || text[0] != '0'):
		return number
	}
	return text
}

// set returns a map or list with a value at a path.
func set(into any, steps []string, value any) (_ any, err error) {
	if len(steps) == 0 {
		return value, nil
	}
	if strings.HasPrefix(steps[0], "[") {
		list, isList := into.([]any)
		index, err := strconv.Atoi(strings.Trim(steps[0], "[]"))
		otherType := !isList && into != nil
		if err != nil || index > maxIndex || otherType {
			return nil, fmt.Errorf("there is no list with the index %s", steps[0])
		}
		list = append(list, make([]any, max(0, index+1-len(list)))...)
		list[index], err = set(list[index], steps[1:], value)
		return list, err
	}
	key := escaped.ReplaceAllString(steps[0], "$1")
	if into == nil {
		into = map[string]any{}
	}
	fields, isMap := into.(map[string]any)
	if !isMap {
		return nil, fmt.Errorf("there is no map for the key %.200q", key)
	}
	fields[key], err = set(fields[key], steps[1:], value)
	return fields, err
}

// Text returns the values as a file.
func (v Values) Text() []byte {
	text, _ := yaml.Marshal(v) // they came from JSON
	return text
}
