package gitops

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

var (
	placeholder = regexp.MustCompile(`\{\{-? *(.*?) *-?\}\}`)
	segment     = regexp.MustCompile(`^index \.path\.segments (\d+)$`)
	notInNames  = regexp.MustCompile(`[^a-z0-9.-]`)
)

// applicationSet renders the Applications of an ApplicationSet, if its template only inserts parameters.
func (r *root) applicationSet(it item, parent *build) (builds []*build) {
	g := &generation{root: r, it: it, parent: parent}
	applications, problem := g.applications()
	if problem != "" { // the folders that it deploys are then read by themselves
		gap := r.about(it, Remote, problem+" is not read", "", append(g.content, Canonical(At(it.Node, "spec"), false))...)
		rel := release{it.Namespace, it.Name}
		gap.Err.Remedy = r.outputRemedy(rel)
		return []*build{r.chart(rel, gap)}
	}
	for _, application := range applications {
		builds = append(builds, r.deploy(application, parent)...)
	}
	return append(builds, &build{used: g.files})
}

// generation runs the generators of an ApplicationSet.
type generation struct {
	*root
	it      item
	parent  *build
	files   []string // that have parameters
	content []string // all that the generators see of the repository
	// unreadable says that one of the files cannot be parsed.
	unreadable bool
}

// applications returns what the set makes, or the part of it that is not known.
func (g *generation) applications() (all []item, problem string) {
	spec := At(g.it.Node, "spec")
	template := With(With(At(spec, "template"), scalar(g.it.APIVersion), "apiVersion"), scalar("Application"), "kind")
	for _, generator := range Items(spec, "generators") {
		sets, ok := g.parameters(generator)
		if !ok {
			problem = "one of its generators"
		}
		for _, parameters := range sets {
			made := filled(template, parameters)
			objects, err := input.ObjectsOf(made)
			needed := Canonical(At(made, "spec", "source"), false) +
				Canonical(At(made, "spec", "sources"), false) + Text(made, "spec", "destination", "namespace")
			isOneObject := err == nil && len(objects) == 1
			if !isOneObject || strings.Contains(needed, "{{") || At(spec, "templatePatch") != nil {
				problem = cmp.Or(problem, "its template")
				continue
			}
			objects[0].Line = g.it.Line
			all = append(all, item{g.it.path, objects[0]})
		}
	}
	return all, problem
}

func filled(n *yaml.Node, parameters map[string]string) *yaml.Node {
	return MapScalars(n, "{{", func(n *yaml.Node) *yaml.Node { return scalar(fill(n.Value, parameters)) })
}

func fill(text string, parameters map[string]string) string {
	return placeholder.ReplaceAllStringFunc(text, func(whole string) string {
		name := segment.ReplaceAllString(placeholder.FindStringSubmatch(whole)[1], "path[$1]")
		if value, ok := parameters[strings.TrimPrefix(name, ".")]; ok {
			return value
		}
		return whole
	})
}

// parameters returns what a generator gives for each Application, and false if that is not known.
func (g *generation) parameters(generator *yaml.Node) (all []map[string]string, ok bool) {
	ok = len(generator.Content) == 2
	for kind, n := range input.Fields(generator) {
		known := At(n, "template") == nil
		switch kind.Value {
		case "list":
			for _, element := range Items(n, "elements") {
				all = append(all, flatten(element, ""))
			}
			known = known && At(n, "elementsYaml") == nil
		case "clusters": // one stands for all, unless the template needs its name or labels
			all = append(all, flatten(At(n, "values"), "values."))
		case "git":
			mayLookUp := known && At(n, "pathParamPrefix") == nil && !g.alone()
			known = mayLookUp && !g.isOther(Text(n, "repoURL"), g.parent.sources)
			all = g.git(n)
			complete := !g.unreadable && (all != nil || g.top != "")
			known = known && complete
		case "matrix":
			var both bool
			all, both = g.matrix(Items(n, "generators"))
			known = known && both
		default:
			for _, inner := range Items(n, "generators") {
				g.parameters(inner) // for what they see
			}
			known = false
		}
		ok = ok && known
	}
	return all, ok
}

func (g *generation) matrix(generators []*yaml.Node) (all []map[string]string, ok bool) {
	if len(generators) != 2 {
		return nil, false
	}
	firsts, ok := g.parameters(generators[0])
	for _, first := range firsts {
		second := filled(generators[1], first)
		seconds, known := g.parameters(second)
		ok = ok && known && !strings.Contains(Canonical(At(second, "git"), false), "{{")
		if len(all) > maxBuilds {
			return nil, false
		}
		for _, parameters := range seconds {
			maps.Copy(parameters, first)
			all = append(all, parameters)
		}
	}
	return all, ok
}

func (g *generation) git(n *yaml.Node) (all []map[string]string) {
	top := cmp.Or(g.top, g.reader.dir)
	add := func(dir string, p map[string]string) {
		base := filepath.Base(dir)
		maps.Copy(p, flatten(At(n, "values"), "values."))
		p["path"] = dir
		p["path.path"] = dir
		p["path.basename"] = base
		p["path.basenameNormalized"] = notInNames.ReplaceAllString(strings.ToLower(base), "-")
		for i, name := range strings.Split(dir, "/") {
			p[fmt.Sprintf("path[%d]", i)] = name
		}
		all, g.content = append(all, p), append(g.content, fmt.Sprint(p))
	}
	for _, dir := range chosen(Items(n, "directories"), func(pattern string) []string {
		matches, _ := filepath.Glob(filepath.Join(top, path.Clean("/"+pattern))) // an invalid pattern matches nothing
		return slices.DeleteFunc(matches, func(dir string) bool { return !isDir(dir) || strings.HasPrefix(filepath.Base(dir), ".") })
	}) {
		add(relative(top, dir), map[string]string{})
	}
	for _, file := range chosen(Items(n, "files"), func(pattern string) []string {
		return slices.DeleteFunc(filesBelow(top), func(file string) bool { return !globMatches(path.Clean(pattern), relative(top, file)) })
	}) {
		root, _, err := input.Settings(g.read(file).text) // the parameters are those of the first document
		if err != nil || g.read(file).problem != nil {
			g.unreadable = true
			g.content = append(g.content, string(g.read(file).text))
		}
		g.files = append(g.files, file)
		sets := Items(root)
		if sets == nil {
			sets = []*yaml.Node{root}
		}
		for _, set := range sets {
			p := flatten(set, "")
			p["path.filename"] = filepath.Base(file)
			add(relative(top, filepath.Dir(file)), p)
		}
	}
	return all
}

// chosen returns the paths that a pattern matches and none excludes, sorted.
func chosen(patterns []*yaml.Node, matches func(pattern string) []string) []string {
	paths := map[string]bool{}
	for _, pattern := range patterns {
		for _, path := range matches(Text(pattern, "path")) {
			wanted, known := paths[path]
			paths[path] = Text(pattern, "exclude") != "true" && (wanted || !known)
		}
	}
	maps.DeleteFunc(paths, func(_ string, wanted bool) bool { return !wanted })
	return slices.Sorted(maps.Keys(paths))
}

func flatten(n *yaml.Node, prefix string) map[string]string {
	flat := map[string]string{}
	for key, value := range input.Fields(n) {
		if value.Kind == yaml.ScalarNode {
			flat[prefix+key.Value] = value.Value
		}
		maps.Copy(flat, flatten(value, prefix+key.Value+"."))
	}
	return flat
}
