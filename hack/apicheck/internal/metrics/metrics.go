// Package metrics describes the Prometheus metrics of a module.
package metrics

import (
	"go/ast"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
)

const prometheus = "github.com/prometheus/client_golang/prometheus"

var (
	// withOptions matches the functions that make a metric from options, and gives its type.
	withOptions = regexp.MustCompile(`^New(Counter|Gauge|Histogram|Summary|Untyped)(Vec|Func)?$`)
	// withDesc matches the functions that make a sample from a Desc.
	withDesc = regexp.MustCompile(`^(?:Must)?NewConst(Metric|Histogram|Summary)`)
	// valueTypes has the types by the values of prometheus.ValueType.
	valueTypes = map[int64]string{1: "Counter", 2: "Gauge", 3: "Untyped"}
)

// Describe returns facts such as "metric varve_policy" and "metric varve_identity label type". The
// library's own collectors have the names of their functions.
func Describe(code *flow.Code) (fact.Set, error) {
	facts := fact.Set{}
	search := code.Search(func(v flow.Value) bool {
		_, isCollector := v.Calls(prometheus + "/collectors")
		name := constructor(v)
		return isCollector || withOptions.MatchString(name) || withDesc.MatchString(name)
	})
	return facts, search.All("the name, type or labels of the metric", func(v flow.Value) bool {
		if name, ok := v.Calls(prometheus + "/collectors"); ok {
			facts["metric collectors."+name] = ""
			return true
		}
		read := fromOptions
		if withDesc.MatchString(constructor(v)) {
			read = fromDesc
		}
		m := &metric{}
		if read(m, v); m.unknown {
			return false
		}
		facts["metric "+m.name] = "a " + strings.ToLower(m.kind)
		for _, label := range m.labels {
			facts["metric "+m.name+" label "+label] = ""
		}
		return true
	})
}

func constructor(v flow.Value) string {
	if name, ok := v.Calls(prometheus + "/promauto"); ok {
		return name
	}
	name, _ := v.Calls(prometheus)
	return name
}

type metric struct {
	name, kind string
	labels     []string
	// unknown is true if a value could not be read.
	unknown bool
}

func fromOptions(m *metric, call flow.Value) {
	match, args := withOptions.FindStringSubmatch(constructor(call)), call.Args()
	m.kind = match[1]
	options, ok := args[0].Fields()
	m.unknown = !ok
	var parts []flow.Value
	for _, field := range []string{"Namespace", "Subsystem", "Name"} {
		if v, ok := options[field]; ok {
			parts = append(parts, v)
		}
	}
	m.setName(parts)
	if v, ok := options["ConstLabels"]; ok {
		m.addConstantLabels(v)
	}
	if match[2] == "Vec" {
		m.addLabels(args[1])
	}
}

func fromDesc(m *metric, call flow.Value) {
	m.kind = withDesc.FindStringSubmatch(constructor(call))[1]
	if m.kind == "Metric" {
		m.kind = ""
		if c := call.Args()[1].Constant(); c != nil {
			number, _ := constant.Int64Val(c)
			m.kind = valueTypes[number]
		}
	}
	desc := call.Args()[0].Result()
	m.unknown = m.kind == "" || constructor(desc) != "NewDesc"
	if m.unknown {
		return
	}
	args := desc.Args()
	if name := args[0].Result(); constructor(name) == "BuildFQName" {
		m.setName(name.Args())
	} else {
		m.setName(args[:1])
	}
	m.addLabels(args[2])
	m.addConstantLabels(args[3])
}

func (m *metric) text(v flow.Value) string {
	if list := v.Strings(); len(list) == 1 {
		return list[0]
	}
	m.unknown = true
	return ""
}

func (m *metric) setName(parts []flow.Value) {
	var words []string
	for _, v := range parts {
		words = append(words, m.text(v))
	}
	m.name = strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), "_")
}

// addLabels adds the labels in a literal. In append(chosen, fixed...), users choose the first labels by a setting, and
// the metric always has the others.
func (m *metric) addLabels(v flow.Value) {
	if call, ok := v.Expr.(*ast.CallExpr); ok && call.Ellipsis.IsValid() && types.ExprString(call.Fun) == "append" {
		v = v.With(call.Args[1])
	}
	list, ok := v.Elements()
	m.unknown = m.unknown || !ok
	for _, label := range list {
		m.labels = append(m.labels, m.text(label))
	}
}

func (m *metric) addConstantLabels(v flow.Value) {
	labels, ok := v.Fields()
	m.unknown = m.unknown || !ok
	for label := range labels {
		m.labels = append(m.labels, label)
	}
}
