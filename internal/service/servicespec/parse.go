package servicespec

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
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

// Manifests has the objects of an input.
type Manifests struct {
	Services []*eventpb.ServiceSet
	// Lists are complete lists of backends.
	Lists []*eventpb.BackendsChanged
	// Edge has the pools, L2 policies and objects of BGP.
	Edge []*eventpb.EdgeSet
	// Warnings say which parts of the input were passed over.
	Warnings []string
}

// Parse reads Services, EndpointSlices, pools, L2 policies and objects of BGP from YAML or JSON.
// The input may have several
// documents, and lists of objects. Objects of other kinds, such as Deployments, are passed over and counted.
//
// These services do not come from Kubernetes. So the
// endpoints that match a service's selector are its backends, and the service gets missing
// addresses and ports from the pools.
//
// source is the name of the input in errors. Parse returns everything or nothing. The errors are joined; each names
// the line and the field.
func Parse(source string, data []byte) (Manifests, error) {
	p := parser{source: source}
	var passed input.PassedOver
	var firstPassed *input.Error // the error for an input with only such objects
	for doc, err := range input.Documents(data) {
		if err != nil {
			return Manifests{}, input.AsError(err).In(source)
		}
		p.warn(doc.Warnings...)
		for _, o := range doc.Objects {
			switch {
			case len(p.errs) >= input.MaxProblems:
				return Manifests{}, errors.Join(append(p.errs, fmt.Errorf("%s: too many problems; only the first are listed", source))...)
			case !passed.Add(o, input.Service):
				p.object(o)
			case firstPassed == nil:
				firstPassed = o.Refusal(supportedKinds)
			}
		}
	}
	switch {
	case len(p.errs) > 0:
		return Manifests{}, errors.Join(p.errs...)
	case len(p.out.Services)+len(p.out.Lists)+len(p.out.Edge) == 0 && firstPassed != nil:
		return Manifests{}, firstPassed.In(source)
	case len(p.out.Services)+len(p.out.Lists)+len(p.out.Edge) == 0:
		return Manifests{}, fmt.Errorf("%s: the input has no service; give at least one Service or EndpointSlice", source)
	case firstPassed != nil:
		p.warn(passed.Warning())
	}
	return p.out, nil
}

// ParseObject is [Parse] for one object. It keeps the lines that the object has in its file.
func ParseObject(source string, o input.Object) (Manifests, error) {
	p := parser{source: source}
	if p.object(o); len(p.errs) > 0 {
		return Manifests{}, errors.Join(p.errs...)
	}
	return p.out, nil
}

const supportedKinds = "use Service of v1 or EndpointSlice of discovery.k8s.io/v1, or Cilium's kinds for pools, L2 announcements and BGP"

type parser struct {
	source string
	out    Manifests
	errs   []error
}

func (p *parser) fail(line int, err error) {
	p.errs = append(p.errs, fmt.Errorf("%s:%d: %w", p.source, line, err))
}

func (p *parser) warn(warnings ...*input.Error) {
	for _, w := range warnings {
		p.out.Warnings = append(p.out.Warnings, w.In(p.source).Error())
	}
}

// warnAt gives warnings at the lines of their fields.
func (p *parser) warnAt(n *yaml.Node, warnings []*input.Error) {
	for _, w := range warnings {
		w.Line = lineOf(n, w.Path)
		p.warn(w)
	}
}

func (p *parser) object(o input.Object) {
	n, kind := o.Node, o.APIVersion+" "+o.Kind
	if o.Class != input.Service {
		kind = ""
	}
	switch kind {
	case "v1 Service":
		s := new(Service)
		if !p.decode(n, s) {
			return
		}
		for i, port := range s.Spec.Ports {
			if text, ok := port.TargetPort.(string); ok && input.IsDecimal(text) { // the name of a port has a letter
				s.Spec.Ports[i].TargetPort, _ = strconv.Atoi(text)
			}
		}
		set, err := standalone(s)
		if err != nil {
			p.failAt(n, err)
			return
		}
		if len(set.SourceRanges) > 0 && set.Type != eventpb.ServiceType_LOAD_BALANCER {
			p.out.Warnings = append(p.out.Warnings, fmt.Sprintf("%s:%d: spec.loadBalancerSourceRanges: they cover neither node ports nor cluster IPs; "+
				"use the type LoadBalancer or a policy", p.source, lineOf(n, "spec.loadBalancerSourceRanges")))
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
		var left omissions
		set, problems, err := readEdge(o, &left)
		p.warnAt(n, left.warnings)
		for _, e := range problems {
			p.errs = append(p.errs, e.In(p.source))
		}
		if err != nil {
			p.failAt(n, err)
		}
		p.out.Edge = append(p.out.Edge, set) // not returned after an error
	}
}

// decode fills an object, and refuses unknown fields.
func (p *parser) decode(n *yaml.Node, to any) bool {
	var left omissions
	problems := input.Decode(left.withoutDescriptions(n, to), to)
	p.warnAt(n, left.warnings)
	for _, e := range problems {
		p.errs = append(p.errs, e.In(p.source))
	}
	return len(problems) == 0
}

// failAt reports an error at the line of its field.
func (p *parser) failAt(n *yaml.Node, err error) {
	field := new(FieldError)
	line := n.Line
	if errors.As(err, &field) {
		line = lineOf(n, field.Path)
	} else if field, ok := errors.AsType[*vip.FieldError](err); ok {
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
