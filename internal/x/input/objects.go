package input

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/phrase"
)

// Object is what should be an object of Kubernetes. Its strings are empty if the object lacks them.
type Object struct {
	APIVersion, Kind string
	Namespace, Name  string
	Class            Class
	Line             int
	Path             string     // "items[3]" within a list; else empty
	Node             *yaml.Node // the whole object; no mapping only if Class is Unknown
}

// header has the fields that name an object, and those of its items if it is a list.
type header struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string `yaml:"kind"`
	Metadata   struct {
		Name      string `yaml:"name"`
		Namespace string `yaml:"namespace"`
	} `yaml:"metadata"`
	Items []header `yaml:"items"` // one for each item, whatever it is
}

// ObjectsOf returns the object that a tree is, or the items of a list.
func ObjectsOf(root *yaml.Node) ([]Object, error) {
	d := Document{Root: root}
	err := d.collectRoot()
	return d.Objects, err
}

// collectRoot fills the document's objects.
func (d *Document) collectRoot() error {
	roots, path := []*yaml.Node{d.Root}, ""
	array := d.Root.Kind == yaml.SequenceNode && len(d.Root.Content) > 0 && Field(d.Root.Content[0], "kind") != nil // as from jq .items
	if array {
		roots = d.Root.Content
	}
	for i, n := range roots {
		var h header
		if err := pruned(n, reflect.TypeOf(h)).Decode(&h); err != nil {
			return syntaxError(err, nil)
		}
		if array {
			path = fmt.Sprintf("[%d]", i)
		}
		d.collect(n, h, path)
	}
	return nil
}

// pruned returns the part of a tree that fits a type of structs, slices and strings. Mistakes in the rest are for the
// object's parser to report, and do not matter in an object that is passed over.
func pruned(n *yaml.Node, t reflect.Type) *yaml.Node {
	switch t.Kind() {
	case reflect.Struct:
		out := &yaml.Node{Kind: yaml.MappingNode}
		for f := range t.Fields() {
			if key := f.Tag.Get("yaml"); Field(n, key) != nil {
				out.Content = append(out.Content, stringNode(key, 0), pruned(Field(n, key), f.Type))
			}
		}
		return out
	case reflect.Slice:
		out := &yaml.Node{Kind: yaml.SequenceNode}
		for i := 0; n.Kind == yaml.SequenceNode && i < len(n.Content); i++ {
			out.Content = append(out.Content, pruned(n.Content[i], t.Elem()))
		}
		return out
	}
	return stringNode(scalar(n), 0)
}

// collect adds an object to the document, or the items of a list.
func (d *Document) collect(n *yaml.Node, h header, path string) {
	o := Object{
		APIVersion: h.APIVersion,
		Kind:       h.Kind,
		Namespace:  h.Metadata.Namespace,
		Name:       h.Metadata.Name,
		Line:       n.Line,
		Path:       path,
		Node:       n,
	}
	items := Field(n, "items")
	itemsAreList := items != nil && (isNull(items) || items.Kind == yaml.SequenceNode)
	switch {
	case o.IsTwo():
	case o.Kind == "List" && items == nil, strings.HasSuffix(o.Kind, "List") && itemsAreList:
		d.collectList(o, items, h.Items)
		return
	default:
		o.Class = classify(o.APIVersion, o.Kind)
	}
	d.Objects = append(d.Objects, o)
}

// IsTwo reports whether the line --- between two objects is missing. The class is then [Unknown], so that the first
// cannot hide the second.
func (o Object) IsTwo() bool {
	var kinds, lists int
	for key := range Fields(o.Node) {
		switch key.Value {
		case "kind":
			kinds++
		case "items":
			lists++
		}
	}
	return kinds > 1 || lists > 1
}

func (d *Document) collectList(list Object, items *yaml.Node, headers []header) {
	for key := range Fields(list.Node) {
		if !slices.Contains([]string{"apiVersion", "kind", "metadata", "items"}, key.Value) && len(d.Warnings) < MaxProblems {
			d.Warnings = append(d.Warnings, &Error{
				Line:    key.Line,
				Path:    list.Path,
				Problem: fmt.Sprintf("the field %.64q of a list is not read", key.Value),
				Remedy:  "objects belong under items",
			})
		}
	}
	if isNull(items) {
		return
	}
	for i, item := range items.Content {
		h := headers[i]
		// In the lists of the API server, only the list says what its items are.
		if kind := strings.TrimSuffix(list.Kind, "List"); kind != "" && item.Kind == yaml.MappingNode {
			h.Kind, h.APIVersion = cmp.Or(h.Kind, kind), cmp.Or(h.APIVersion, list.APIVersion)
			for _, field := range [][2]string{{"kind", kind}, {"apiVersion", list.APIVersion}} {
				if Field(item, field[0]) == nil {
					item.Content = append(item.Content, stringNode(field[0], item.Line), stringNode(field[1], item.Line))
				}
			}
		}
		d.collect(item, h, strings.TrimPrefix(fmt.Sprintf("%s.items[%d]", list.Path, i), "."))
	}
}

// PassedOver counts the objects that a command does not take, by their kinds. The zero value is ready to use.
type PassedOver struct {
	kinds   map[string]int
	total   int
	sibling Class // of objects that another command takes; Unknown if there are none
	applied bool  // only `varve apply` takes some of them
}

// Add counts an object and returns true, if a command that takes the class wanted may pass over it.
func (p *PassedOver) Add(o Object, wanted Class) bool {
	if !o.Class.passedOverBy(wanted) {
		return false
	}
	if p.kinds == nil {
		p.kinds = map[string]int{}
	}
	p.kinds[o.Kind]++
	p.total++
	if o.Class != Other {
		p.sibling = o.Class
	} else if IsApplied(o) {
		p.applied = true
	}
	return true
}

// Merge adds the counts of another.
func (p *PassedOver) Merge(other PassedOver) {
	if p.kinds == nil {
		p.kinds = map[string]int{}
	}
	for kind, n := range other.kinds {
		p.kinds[kind] += n
	}
	p.total, p.sibling = p.total+other.total, cmp.Or(p.sibling, other.sibling)
	p.applied = p.applied || other.applied
}

// AddFile counts the objects of a file and returns true, if [PassedOver.Add] takes them all. Else it counts nothing.
func (p *PassedOver) AddFile(f File, wanted Class) bool {
	if f.Err != nil {
		return false
	}
	var all []Object
	for d, err := range Documents(f.Text) {
		if err != nil || (len(d.Objects) == 0 && len(d.Warnings) > 0) { // a list with a misspelt "items"
			return false
		}
		for _, o := range d.Objects {
			if !o.Class.passedOverBy(wanted) {
				return false
			}
			all = append(all, Object{APIVersion: o.APIVersion, Kind: o.Kind, Class: o.Class})
		}
	}
	for _, o := range all {
		p.Add(o, wanted)
	}
	return true
}

// Warning says what was passed over. It returns nil if there was nothing.
func (p *PassedOver) Warning() *Error {
	if p.total == 0 {
		return nil
	}
	var counts []string
	for _, kind := range slices.Sorted(maps.Keys(p.kinds)) {
		counts = append(counts, fmt.Sprintf("%d %.64s", p.kinds[kind], kind))
	}
	noun := "objects of other kinds"
	if p.total == 1 {
		noun = "object of another kind"
	}
	remedies := map[Class]string{Policy: "`varve policy apply` takes the policies", Service: "`varve service apply` takes the services"}
	remedy := cmp.Or(remedies[p.sibling], "varve does not apply such objects")
	if p.applied {
		remedy = "`varve apply` also takes Namespaces, Nodes, ServiceExports and Assertions"
	}
	return &Error{
		Path:    PassedOverPath,
		Problem: fmt.Sprintf("passed over %d %s (%s)", p.total, noun, phrase.List(counts, 20)),
		Remedy:  remedy,
	}
}

// PassedOverPath is the path in the warning of [PassedOver].
const PassedOverPath = "kind"
