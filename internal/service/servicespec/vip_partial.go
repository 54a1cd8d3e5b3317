package servicespec

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// omissions records the parts of an object that have no effect. Nothing is left out if the rest would then announce
// more, or lose a protection.
type omissions struct {
	warnings []*input.Error
	items    []omittedItem // in the order of the manifest
}

type omittedItem struct {
	list  string
	index int
}

func (o *omissions) warn(path, format string, args ...any) {
	o.warnings = append(o.warnings, &input.Error{Path: path, Problem: fmt.Sprintf(format, args...)})
}

// omit records that the event lacks an item of a list.
func (o *omissions) omit(list string, index int, format string, args ...any) {
	o.items = append(o.items, omittedItem{list, index})
	o.warn(fmt.Sprintf("%s[%d]", list, index), format, args...)
}

// inManifest changes the path of an error about the event, so that its indexes count the omitted items too.
func (o *omissions) inManifest(err error) error {
	if field, ok := errors.AsType[*vip.FieldError](err); ok {
		for _, item := range o.items {
			rest, inList := strings.CutPrefix(field.Path, item.list+"[")
			index, rest, _ := strings.Cut(rest, "]")
			if i, _ := strconv.Atoi(index); inList && i >= item.index { // in a list, it is a number
				field.Path = fmt.Sprintf("%s[%d]%s", item.list, i+1, rest)
			}
		}
	}
	return err
}

// sessionField matches the paths of fields that describe a session, or the attributes of a route. An unknown field
// anywhere else may limit what is announced.
var sessionField = regexp.MustCompile(`^(CiliumBGPPeerConfig spec(\.(timers|gracefulRestart|transport|bfd|families\[\d+]))?` +
	`|CiliumBGP(ClusterConfig|NodeConfigOverride) spec\.bgpInstances\[\d+](\.peers\[\d+])?` +
	`|CiliumBGPAdvertisement spec\.advertisements\[\d+]\.attributes)\.[^.]+$`)

// protectiveWord matches the names of fields that select, authenticate, mark routes or switch something off.
var protectiveWord = regexp.MustCompile(
	`(?i)select|match|node|filter|polic|prefix|exclu|except|deny|auth|secret|passw|md5|key|` +
		`tcp.?ao|secur|gtsm|asn|config|community|communities|export|disable|enable|shutdown|pause`)

// protectiveFields are the fields that must not get lost by a typing mistake, or in a wrong place.
var protectiveFields = []string{
	"nodeselector", "authsecretref", "peerasn", "peerconfigref", "communities", "standard", "wellknown", "large", "localpreference",
}

// mayProtect reports whether a field, or one inside it, looks like a protection.
func mayProtect(name string, value *yaml.Node) bool {
	isNear := func(known string) bool { return phrase.Distance(strings.ToLower(name), known) <= len(known)/3 }
	if protectiveWord.MatchString(name) || slices.ContainsFunc(protectiveFields, isNear) {
		return true
	}
	if value.Kind == yaml.SequenceNode {
		return slices.ContainsFunc(value.Content, func(item *yaml.Node) bool { return mayProtect("", item) })
	}
	for key, inner := range input.Fields(value) {
		if key.Value != "enabled" && mayProtect(key.Value, inner) { // enabled belongs to the field around it
			return true
		}
	}
	return false
}

// decode is [input.Decode], but it leaves out the unknown fields that are harmless.
func (o *omissions) decode(object input.Object, to any) []*input.Error {
	object.Node = o.withoutDescriptions(object.Node, to)
	problems := input.Decode(object.Node, to)
	if len(problems) == 0 {
		return nil
	}
	isOmitted := func(path, name string, value, _ *yaml.Node) bool {
		i := slices.IndexFunc(problems, func(p *input.Error) bool { return p.Path == path })
		if i < 0 || !sessionField.MatchString(object.Kind+" "+path) || mayProtect(name, value) {
			return false
		}
		o.warn(path, "unknown field, which has no effect; %s", cmp.Or(problems[i].Remedy, "remove it"))
		return true
	}
	return input.Decode(withoutFields(object.Node, reflect.TypeOf(to), "", isOmitted), to)
}

// withoutDescriptions returns a tree without the fields named description that to lacks. One that is alone in its
// mapping stays, since an empty selector selects everything.
func (o *omissions) withoutDescriptions(n *yaml.Node, to any) *yaml.Node {
	return withoutFields(n, reflect.TypeOf(to), "", func(path, name string, value, mapping *yaml.Node) bool {
		if name != "description" || value.Kind != yaml.ScalarNode || len(mapping.Content) <= 2 {
			return false
		}
		o.warn(path, "no such field here, so it is left out; move it to an annotation")
		return true
	})
}

// withoutFields returns a copy of a tree. It asks isOmitted about each field that a type does not have.
func withoutFields(
	n *yaml.Node, t reflect.Type, path string, isOmitted func(path, name string, value, mapping *yaml.Node) bool,
) *yaml.Node {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	out := *n
	out.Content = nil
	switch {
	case n.Kind == yaml.SequenceNode && t.Kind() == reflect.Slice:
		for i, item := range n.Content {
			out.Content = append(out.Content, withoutFields(item, t.Elem(), fmt.Sprintf("%s[%d]", path, i), isOmitted))
		}
	case n.Kind == yaml.MappingNode && t.Kind() == reflect.Struct:
		fields := map[string]reflect.Type{}
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			fields[name] = f.Type
		}
		for key, value := range input.Fields(n) {
			at := strings.TrimPrefix(path+"."+key.Value, ".")
			if field := fields[key.Value]; field != nil {
				out.Content = append(out.Content, key, withoutFields(value, field, at, isOmitted))
			} else if !isOmitted(at, key.Value, value, n) {
				out.Content = append(out.Content, key, value)
			}
		}
	default:
		return n
	}
	return &out
}

// VIPConfigWarnings names each part of an object that [VIPConfigFromKubernetes] leaves out. lacksItem reports whether a whole
// peer, family or advertisement is among them.
func VIPConfigWarnings(data []byte) (warnings []string, lacksItem bool) {
	var left omissions
	if _, err := edgeFromKubernetes(data, &left); err != nil {
		return nil, false
	}
	for _, w := range left.warnings {
		warnings = append(warnings, w.Error())
	}
	return warnings, len(left.items) > 0
}
