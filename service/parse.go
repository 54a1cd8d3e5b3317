package service

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/log/eventpb"
)

// Annotations for services whose backends do not come from Kubernetes.
const (
	annotationPrefix = "service.varve.net/"
	// AnnotationHealthCheck makes nodes check the backends: tcp, tcp:PORT, http/PATH or
	// http:PORT/PATH.
	AnnotationHealthCheck = annotationPrefix + "health-check"
	// AnnotationInterval and AnnotationTimeout are durations for these checks, such as
	// 500ms or 5s.
	AnnotationInterval = annotationPrefix + "health-check-interval"
	AnnotationTimeout  = annotationPrefix + "health-check-timeout"
	// AnnotationUnhealthy and AnnotationHealthy are how many checks in a row must fail, or
	// succeed, before the backend's state changes.
	AnnotationUnhealthy = annotationPrefix + "health-check-unhealthy-threshold"
	AnnotationHealthy   = annotationPrefix + "health-check-healthy-threshold"
)

// maxInput is the longest input of Parse, in bytes.
const maxInput = 16 << 20

// Manifests has the objects of an input.
type Manifests struct {
	Services []*eventpb.ServiceSet
	// Lists are complete lists of backends.
	Lists []*eventpb.BackendsChanged
}

// Parse reads Services and EndpointSlices from YAML or JSON. The input may have several
// documents, and Lists of objects. These services do not come from Kubernetes. So the
// endpoints that match a service's selector are its backends, and the service gets missing
// addresses and ports from the pools.
//
// source is the name of the input in errors. Parse returns everything or nothing. The errors are joined; each names
// the line and the field.
func Parse(source string, data []byte) (Manifests, error) {
	if len(data) > maxInput {
		return Manifests{}, fmt.Errorf("%s: %d bytes, at most %d are allowed; split the input", source, len(data), maxInput)
	}
	p := parser{source: source}
	left := maxGrowth * len(data)
	for dec := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc yaml.Node
		err := dec.Decode(&doc)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return Manifests{}, fmt.Errorf("%s: not YAML: %s", source, strings.TrimPrefix(err.Error(), "yaml: "))
		}
		if len(doc.Content) > 0 && doc.Content[0].ShortTag() != "!!null" {
			if !fits(doc.Content[0], &left) {
				return Manifests{}, fmt.Errorf("%s:%d: aliases make the document too large; write the values without aliases", source, doc.Line)
			}
			p.object(doc.Content[0])
		}
	}
	if len(p.errs) == 0 && len(p.out.Services)+len(p.out.Lists) == 0 {
		p.errs = append(p.errs, fmt.Errorf("%s: the input has no service; give at least one Service or EndpointSlice", source))
	}
	if len(p.errs) > 0 {
		return Manifests{}, errors.Join(p.errs...)
	}
	return p.out, nil
}

// maxGrowth is how many YAML nodes the input may have for each of its bytes, with its aliases expanded. An alias can
// even refer to a node that contains it.
const maxGrowth = 4

// fits subtracts the nodes of a tree from left, with aliases expanded, and reports whether left was enough.
func fits(n *yaml.Node, left *int) bool {
	for todo := []*yaml.Node{n}; len(todo) > 0; {
		n, todo = todo[len(todo)-1], todo[:len(todo)-1]
		if n.Alias != nil {
			n = n.Alias
		}
		if *left -= len(n.Content); *left < 0 {
			return false
		}
		todo = append(todo, n.Content...)
	}
	return true
}

type parser struct {
	source string
	out    Manifests
	errs   []error
}

func (p *parser) fail(line int, err error) {
	p.errs = append(p.errs, fmt.Errorf("%s:%d: %w", p.source, line, err))
}

func (p *parser) object(n *yaml.Node) {
	var head struct {
		APIVersion string      `yaml:"apiVersion"`
		Kind       string      `yaml:"kind"`
		Items      []yaml.Node `yaml:"items"`
	}
	if err := n.Decode(&head); err != nil {
		p.fail(n.Line, errors.New("must be an object with apiVersion and kind"))
		return
	}
	switch kind := head.APIVersion + " " + head.Kind; kind {
	case "v1 List", "v1 ServiceList", "discovery.k8s.io/v1 EndpointSliceList":
		for i := range head.Items {
			p.object(&head.Items[i])
		}
	case "v1 Service":
		s := new(Service)
		if !p.decode(n, s) {
			return
		}
		set, err := standalone(s)
		if err != nil {
			p.failAt(n, err)
			return
		}
		p.out.Services = append(p.out.Services, set)
	case "discovery.k8s.io/v1 EndpointSlice":
		s := new(EndpointSlice)
		if !p.decode(n, s) {
			return
		}
		list, err := SliceFromKubernetes(s)
		if list == nil && err == nil {
			err = fieldError("metadata.labels", "a slice needs the label %s with the name of its service, and addresses of IPv4 or IPv6", labelServiceName)
		}
		if err != nil {
			p.failAt(n, err)
			return
		}
		p.out.Lists = append(p.out.Lists, list)
	default:
		p.fail(n.Line, fmt.Errorf("kind: %q of %q is not supported; use Service of v1 or EndpointSlice of discovery.k8s.io/v1", head.Kind, head.APIVersion))
	}
}

// decode fills an object, and refuses unknown fields.
func (p *parser) decode(n *yaml.Node, to any) bool {
	before := len(p.errs)
	p.checkFields(n, reflect.TypeOf(to), "")
	if len(p.errs) > before {
		return false
	}
	if err := n.Decode(to); err != nil {
		for _, line := range strings.Split(strings.TrimPrefix(err.Error(), "yaml: unmarshal errors:\n"), "\n") {
			p.errs = append(p.errs, fmt.Errorf("%s: %s", p.source, strings.TrimSpace(line)))
		}
		return false
	}
	return true
}

// checkFields checks that each field of a mapping exists in the type.
func (p *parser) checkFields(n *yaml.Node, t reflect.Type, path string) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t.Kind() == reflect.Slice && n.Kind == yaml.SequenceNode:
		for i, item := range n.Content {
			p.checkFields(item, t.Elem(), fmt.Sprintf("%s[%d]", path, i))
		}
	case t.Kind() == reflect.Struct && n.Kind == yaml.MappingNode:
		fields := map[string]reflect.Type{}
		for i := range t.NumField() {
			name, _, _ := strings.Cut(t.Field(i).Tag.Get("yaml"), ",")
			fields[name] = t.Field(i).Type
		}
		for i := 0; i+1 < len(n.Content); i += 2 {
			key := n.Content[i].Value
			at := strings.TrimPrefix(path+"."+key, ".")
			if field, ok := fields[key]; ok {
				p.checkFields(n.Content[i+1], field, at)
			} else {
				p.fail(n.Content[i].Line, fieldError(at, "unknown field%s", suggestField(key, fields)))
			}
		}
	}
}

// suggestField suggests a field that differs only in upper and lower case, or at its end.
func suggestField(key string, fields map[string]reflect.Type) string {
	var found []string
	for name := range fields {
		a, b := strings.ToLower(name), strings.ToLower(key)
		if strings.TrimSuffix(a, "s") == strings.TrimSuffix(b, "s") || len(b) > 4 && strings.HasPrefix(a, b) {
			found = append(found, name)
		}
	}
	if len(found) == 0 {
		return ""
	}
	return "; did you mean " + slices.Min(found) + "?"
}

// failAt reports an error at the line of its field.
func (p *parser) failAt(n *yaml.Node, err error) {
	field := new(FieldError)
	line := n.Line
	if errors.As(err, &field) {
		line = lineOf(n, field.Path)
	}
	p.fail(line, err)
}

func lineOf(n *yaml.Node, path string) int {
	line := n.Line
	for part := range strings.SplitSeq(path, ".") {
		name, index, indexed := strings.Cut(strings.TrimSuffix(part, "]"), "[")
		i := slices.IndexFunc(n.Content, func(c *yaml.Node) bool { return c.Value == name })
		if n.Kind != yaml.MappingNode || i < 0 || i+1 >= len(n.Content) {
			return line
		}
		line, n = n.Content[i].Line, n.Content[i+1]
		if at, err := strconv.Atoi(index); indexed && err == nil && at < len(n.Content) {
			n = n.Content[at]
			line = n.Line
		}
	}
	return line
}
