package migrate

import (
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// settings collects Cilium's settings from all the places that have them.
type settings struct {
	chart   *chart
	known   *knowledge
	found   bool // there is a place, even if it is empty
	entries []entry

	// given says that a plain file of values was read. It stands for values that an object has elsewhere.
	given      bool
	configMaps map[string][]placed // by name
	installed  map[string]placed   // the first object of each kind that holds settings
}

// placed is an object with its line.
type placed struct {
	Line
	object input.Object
}

// entry is one setting. If its line has a verdict already, the other fields are empty.
type entry struct {
	Line
	path  string // of Cilium's value
	value any
	// usedBy is that of the rule that has given the verdict.
	usedBy []string
}

func (s *settings) problem(l Line) { s.entries = append(s.entries, entry{Line: l}) }

// isPlain reports whether a file has values that are in no object.
func isPlain(f input.File) bool {
	for d, err := range input.Documents(f.Text) {
		if err == nil && d.Root != nil && at(d.Root, "kind") == nil {
			return true
		}
	}
	return false
}

// readFile reads a file of values. It may also have an object that holds them.
func (s *settings) readFile(f input.File) {
	s.found = true
	if f.Err != nil {
		s.problem(unreadable(f.Name, f.Err))
		return
	}
	for d, err := range input.Documents(f.Text) {
		switch {
		case err != nil:
			s.problem(unreadable(f.Name, err))
		case d.Root == nil:
		case at(d.Root, "kind") == nil:
			s.readValues(Line{Source: f.Name}, d.Root)
		default:
			for _, o := range d.Objects {
				if place := (Line{Source: f.Name, Line: o.Line, Subject: nameOf(o)}); holdsSettings(o) || isRelease(o) {
					s.readObject(place, o)
				} else {
					s.problem(place.with(Unknown, "it has no values of Cilium; give it as a manifest"))
				}
			}
		}
	}
}

func isCiliumChart(name string) bool {
	name = path.Base(name)
	return name == "cilium" || name == "rke2-cilium"
}

func isRelease(o input.Object) bool { return textAt(o.Node, "type") == "helm.sh/release.v1" }

// holdsSettings reports whether an object is Cilium's ConfigMap, or installs Cilium's chart.
func holdsSettings(o input.Object) bool {
	switch o.Kind {
	case "ConfigMap":
		return o.Name == "cilium-config"
	case "Secret":
		return isRelease(o) && strings.Contains(o.Name, "cilium")
	case "HelmRelease": // Flux
		return isCiliumChart(o.Name) || isCiliumChart(textAt(o.Node, "spec", "chart", "spec", "chart"))
	case "HelmChart", "HelmChartConfig": // k3s and RKE2
		return strings.HasPrefix(o.APIVersion, "helm.cattle.io/") && (isCiliumChart(o.Name) || isCiliumChart(textAt(o.Node, "spec", "chart")))
	case "Application": // Argo CD
		return argoHelm(o) != nil
	}
	return false
}

// argoHelm returns the source of an Application that is Cilium's chart, or nil.
func argoHelm(o input.Object) *yaml.Node {
	sources := []*yaml.Node{at(o.Node, "spec", "source")}
	if more := at(o.Node, "spec", "sources"); more != nil {
		sources = append(sources, more.Content...)
	}
	if i := slices.IndexFunc(sources, func(n *yaml.Node) bool { return isCiliumChart(textAt(n, "chart")) }); i >= 0 {
		return sources[i]
	}
	return nil
}

// readObject reads the settings in an object that holds some.
func (s *settings) readObject(place Line, o input.Object) {
	s.found = true
	if first, ok := s.installed[o.Kind]; !ok {
		s.installed[o.Kind] = placed{place, o}
	} else if first.Source != Cluster && contentOf(first.object) != contentOf(o) {
		s.problem(place.with(Unknown,
			"its values are merged with those at "+first.Place()+"; if they are for another cluster, check each cluster by itself"))
	}
	holder := at(o.Node, "spec")
	switch o.Kind {
	case "ConfigMap":
		for key, value := range input.Fields(at(o.Node, "data")) {
			s.readSetting(Line{Source: place.Source, Line: key.Line, Subject: key.Value}, key.Value, plain(value))
		}
		return
	case "Secret":
		values, err := releaseValues(textAt(o.Node, "data", "release"))
		if err != nil {
			s.problem(place.with(Unknown, "cannot read Helm's release: "+err.Error()))
			return
		}
		s.readText(place, values)
		return
	case "Application":
		holder = at(argoHelm(o), "helm")
	}
	var overrides []*yaml.Node // Flux reads the others before the object's own values
	for _, reference := range contentAt(holder, "valuesFrom") {
		place.Line = reference.Line
		if textAt(reference, "targetPath") == "" {
			s.readReferred(place, o.Namespace, reference)
		} else {
			overrides = append(overrides, reference)
		}
	}
	for key, value := range input.Fields(holder) {
		place.Line = key.Line
		switch key.Value {
		case "values", "valuesObject", "valuesContent":
			if o.Kind == "Application" && key.Value == "values" && at(holder, "valuesObject") != nil {
				s.problem(place.with(Tuning, "Argo CD ignores values beside valuesObject"))
			} else if value.Kind == yaml.ScalarNode {
				s.readText(place, []byte(value.Value))
			} else {
				s.readValues(Line{Source: place.Source}, value)
			}
		case "valuesSecrets", "valueFiles":
			s.notRead(place, key.Value)
		case "fileParameters":
			s.problem(place.with(Unknown, "fileParameters is not read; write them as parameters"))
		case "postRenderers":
			s.problem(place.with(Unknown, "postRenderers is not read; check whether varve's pods need its changes"))
		}
	}
	for _, reference := range overrides {
		place.Line = reference.Line
		s.override(place, textAt(reference, "targetPath"), s.referred(o.Namespace, reference))
	}
	for _, parameter := range contentAt(holder, "parameters") {
		place.Line = parameter.Line
		s.override(place, textAt(parameter, "name"), at(parameter, "value"))
	}
	for key, value := range input.Fields(at(holder, "set")) {
		place.Line = key.Line
		s.override(place, key.Value, value)
	}
}

func contentAt(n *yaml.Node, key string) []*yaml.Node {
	n = at(n, key)
	if n != nil {
		return n.Content
	}
	return nil
}

// override reads a value that is given as to `helm --set`. It wins over all files of values. value is nil if it is not
// known; it then counts as a variable, so that an earlier value is not printed in its place.
func (s *settings) override(place Line, path string, value *yaml.Node) {
	if strings.ContainsAny(path, `[\`) {
		s.problem(place.with(Unknown, path+" is not read; write it into the values"))
		return
	}
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: "${" + path + "}"}
	if value != nil {
		n.Value = value.Value
	}
	if list, ok := strings.CutPrefix(n.Value, "{"); ok {
		n = &yaml.Node{Kind: yaml.SequenceNode}
		for item := range strings.SplitSeq(strings.TrimSuffix(list, "}"), ",") {
			n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: item})
		}
	}
	for _, key := range slices.Backward(strings.Split(path, ".")) {
		n = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: key}, n}}
	}
	s.readValues(Line{Source: place.Source, Line: place.Line}, n)
}

// contentOf returns the text of an object without its metadata.
func contentOf(o input.Object) string {
	if content := cmp.Or(at(o.Node, "spec"), at(o.Node, "data")); content != nil {
		return text(plain(content))
	}
	return ""
}

// configMapOf returns the ConfigMap that an item of a HelmRelease's valuesFrom names, if it can be read.
func (s *settings) configMapOf(namespace string, reference *yaml.Node) (placed, bool) {
	found := slices.DeleteFunc(slices.Clone(s.configMaps[textAt(reference, "name")]), func(c placed) bool {
		return c.object.Namespace != namespace && c.object.Namespace != "" && namespace != ""
	})
	if textAt(reference, "kind") != "ConfigMap" || len(found) != 1 || at(found[0].object.Node, "sops") != nil {
		return placed{}, false
	}
	return found[0], true
}

// referred returns the text that an item of valuesFrom names, or nil.
func (s *settings) referred(namespace string, reference *yaml.Node) *yaml.Node {
	c, _ := s.configMapOf(namespace, reference)
	return at(c.object.Node, "data", cmp.Or(textAt(reference, "valuesKey"), "values.yaml"))
}

// readReferred reads the values that an item of valuesFrom names.
func (s *settings) readReferred(place Line, namespace string, reference *yaml.Node) {
	values := s.referred(namespace, reference)
	if values == nil {
		s.notRead(place, fmt.Sprintf("valuesFrom %s %s", textAt(reference, "kind"), textAt(reference, "name")))
		return
	}
	c, _ := s.configMapOf(namespace, reference)
	s.readText(Line{Source: c.Source, Line: values.Line}, []byte(values.Value))
}

// notRead adds the line for values that an object has elsewhere.
func (s *settings) notRead(place Line, what string) {
	if s.given {
		s.problem(place.with(Tuning, what+" is not read; the files of --values stand for it"))
	} else {
		s.problem(place.with(Unknown, what+" is not read; give its values with --values"))
	}
}

// releaseValues returns the user's values in the data of a Secret of Helm.
func releaseValues(data string) ([]byte, error) {
	unpacked, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, base64.NewDecoder(base64.StdEncoding, strings.NewReader(data))))
	if err != nil {
		return nil, err
	}
	var release struct{ Config json.RawMessage }
	err = json.NewDecoder(io.LimitReader(unpacked, input.MaxBytes)).Decode(&release)
	return release.Config, err
}

// readText reads values that are a string within an object. They begin on the line after place.
func (s *settings) readText(place Line, values []byte) {
	for d, err := range input.Documents(values) {
		if err != nil {
			s.problem(place.with(Unknown, "its values: "+err.Error()))
		} else if d.Root != nil {
			s.readValues(Line{Source: place.Source, Line: place.Line}, d.Root)
		}
	}
}

// readValues reads a tree of values. from has the source, and what to add to the tree's lines.
func (s *settings) readValues(from Line, root *yaml.Node) {
	if root.Kind != yaml.MappingNode {
		from.Line += root.Line
		s.problem(from.with(Unknown, "values must be a mapping"))
	}
	for key, value := range input.Fields(root) {
		if isCiliumChart(key.Value) && value.Kind == yaml.MappingNode { // those of a subchart
			s.readValues(from, value)
		} else {
			s.readValue(from, "", key, value)
		}
	}
}

// keyInPath quotes a key that has a dot, since Helm does not take such a key for a path.
func keyInPath(key string) string {
	if strings.Contains(key, ".") {
		return strconv.Quote(key)
	}
	return key
}

func (s *settings) readValue(from Line, prefix string, key, n *yaml.Node) {
	path := prefix + keyInPath(key.Value)
	place := func(n *yaml.Node, subject string) Line {
		return Line{Source: from.Source, Line: from.Line + n.Line, Subject: subject}
	}
	switch {
	case path == "extraConfig" && n.Kind == yaml.MappingNode && len(n.Content) > 0:
		for key, value := range input.Fields(n) {
			s.readSetting(place(key, "extraConfig."+key.Value), key.Value, plain(value))
		}
	case path == "extraArgs" && n.Kind == yaml.SequenceNode && len(n.Content) > 0:
		for args := n.Content; len(args) > 0; args = args[1:] {
			arg := args[0]
			flag, value, ok := strings.Cut(strings.TrimLeft(arg.Value, "-"), "=")
			if !ok && len(args) > 1 && !strings.HasPrefix(args[1].Value, "-") {
				value, args = args[1].Value, args[1:]
			} else if !ok {
				value = "true"
			}
			s.readSetting(place(arg, "extraArgs --"+flag), flag, value)
		}
	case n.Kind == yaml.MappingNode && len(n.Content) > 0 && !s.isWhole(path):
		for key, value := range input.Fields(n) {
			s.readValue(from, path+".", key, value)
		}
	default:
		s.entries = append(s.entries, entry{Line: place(key, path), path: path, value: plain(n)})
	}
}

// isWhole reports whether a mapping gets one verdict, and not one for each of its values.
func (s *settings) isWhole(path string) bool {
	if s.known.hasBelow(path) {
		return false
	}
	r, parent := s.known.forValue(path)
	hasVerdict := r.To != "" || r.Tuning != "" || r.Lacks != ""
	belowFeature := r.Feature != "" && path != parent
	return s.chart.owner(path) != "" || hasVerdict || belowFeature
}
