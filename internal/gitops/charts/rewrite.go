package charts

import (
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// helm template answers questions about the cluster without a word. So the copy of a chart calls the templates of
// [helpers] instead. They give the answer of a variant, or end the run with the question. That finds a question however
// the chart has computed it, and only if the chart gets there.

var (
	// builtinAPIs are served by each version of Kubernetes. helm template has them too.
	builtinAPIs = []string{
		"v1", "apps/v1", "batch/v1", "autoscaling/v1", "autoscaling/v2", "policy/v1", "networking.k8s.io/v1", "discovery.k8s.io/v1",
		"rbac.authorization.k8s.io/v1", "storage.k8s.io/v1", "scheduling.k8s.io/v1", "admissionregistration.k8s.io/v1", "apiextensions.k8s.io/v1",
	}
	// servedAPIs are further ones of each cluster with varve. helm template knows no kinds.
	servedAPIs = []string{
		"cilium.io/v2", "cilium.io/v2/CiliumNetworkPolicy", "cilium.io/v2/CiliumClusterwideNetworkPolicy", "cilium.io/v2/CiliumCIDRGroup",
		"networking.k8s.io/v1/NetworkPolicy", "networking.k8s.io/v1/Ingress", "networking.k8s.io/v1/IngressClass",
		"v1/Namespace", "v1/Pod", "v1/Service", "discovery.k8s.io/v1/EndpointSlice",
		"apps/v1/Deployment", "apps/v1/StatefulSet", "apps/v1/DaemonSet", "apps/v1/ReplicaSet", "batch/v1/Job", "batch/v1/CronJob",
		"policy/v1/PodDisruptionBudget", "autoscaling/v2/HorizontalPodAutoscaler",
	}
)

// No cluster with varve has these APIs. helm template has some of the removed ones.
const (
	openShiftAPIs = `\.openshift\.io/`
	removedAPIs   = `^(extensions|apps|batch|policy|autoscaling|rbac\.authorization\.k8s\.io)/v\d(alpha|beta)|` +
		`^networking\.k8s\.io/v1beta1/Ingress`
)

// helpersText has the holes: APIs that are there, a pattern for those that are not, the facts that were asked for, the
// Secret, and the revision.
const helpersText = `
{{- define "varve.ask" }}{{ if not (has . (%[3]s)) }}{{ fail (print "varve asks for <" . ">") }}{{ end }}{{ end }}
{{- define "varve.refuse" }}{{ fail (print "varve cannot answer <" . ">") }}{{ end }}
{{- define "varve.has" }}
	{{- if has . (%[1]s) }}true
	{{- else if and (regexMatch "^\\w[\\w./-]*$" .) (not (regexMatch %[2]q .)) }}{{ include "varve.ask" (print "` + factAPI + `" .) }}
	{{- end }}
{{- end }}
{{- define "varve.lookup" }}
	{{- if or (ne (index . 1) "Secret") (not (index . 3)) }}{{ include "varve.refuse" "` + readsCluster + `" }}{{ end }}
	{{- include "varve.ask" "` + factSecret + `" }}%[4]s
{{- end }}
{{- $_ := set .Release "Revision" %[5]d }}
`

const (
	readsCluster = "it reads objects of the cluster with lookup"
	readsAPIs    = "it reads the whole list of the cluster's APIs"
)

// helpers returns the templates that answer for a variant. secret is what lookup finds if the variant has Secrets.
func helpers(r Release, v variant, asked []string, secret []byte) []byte {
	list := func(items []string) string { return "list " + strings.Trim(fmt.Sprintf("%q", items), "[]") }
	absent := openShiftAPIs
	if r.Deployer != Kustomize {
		absent += "|" + removedAPIs
	}
	if !v.has(factSecret) {
		secret = []byte("{}")
	}
	revision := 1
	if v.has(factUpgrade) {
		revision = 100
	}
	return fmt.Appendf(nil, helpersText, list(slices.Concat(builtinAPIs, r.apis(v))), absent, list(asked), secret, revision)
}

// helpersPath returns a path that Helm renders before all others, since it begins with the deepest.
func helpersPath(files Files) string {
	depth := 0
	for name := range files {
		depth = max(depth, strings.Count(name, "/"))
	}
	return "templates/" + strings.Repeat("varve/", depth+1) + "helpers.yaml"
}

const quoted = `"(?:\\.|[^"\\\n])*"|` + "`[^`]*`" + `|'(?:\\.|[^'\\\n])'`

var (
	action = regexp.MustCompile(`(?s)\{\{(?:- )?/\*.*?\*/(?: -)?\}\}|\{\{(?:` + quoted + `|.)*?\}\}`)
	token  = regexp.MustCompile(`(?s)/\*.*\*/|` + quoted + `|(?:\s-)?\}\}$|[$\w.]+|.`)
	word   = regexp.MustCompile(`\w[\w.-]{0,63}`)
)

// rewriter changes the calls in templates.
type rewriter struct {
	apis    bool // helpers answer for APIs
	lookups bool // helpers answer for lookup
	lenient bool // fail and required pass, and it is later
}

// text rewrites a file, or a value that the chart may give to tpl.
func (w rewriter) text(text string) string {
	matters := func(text string) bool {
		contains := func(words ...string) bool {
			return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(text, word) })
		}
		hasCall := contains("APIVersions", "lookup") || (w.lenient && contains("fail", "required", "now"))
		return hasCall && contains("{{")
	}
	if !matters(text) {
		return text
	}
	hasPolicy := strings.Contains(text, "NetworkPolicy")
	return action.ReplaceAllStringFunc(text, func(one string) string {
		if !matters(one) {
			return one
		}
		return w.action(one, hasPolicy)
	})
}

// action rewrites one {{ ... }}. besidePolicy refuses each lookup, since a policy may compare a Secret with any value.
func (w rewriter) action(text string, besidePolicy bool) string {
	// group is a pipeline in parentheses. ending completes its current command.
	type group struct {
		start  int
		ending string
	}
	var out []string
	open := []group{{}}
	closed, previous := 0, "" // closed is the start of the last group that has ended
	for _, t := range token.FindAllString(text, -1) {
		top := &open[len(open)-1]
		asksForAPIs := t == ".Has" || (strings.Contains(t+".", ".APIVersions.") && !strings.Contains(t, ".Values."))
		isChain := t[0] == '.' || t[0] == '$'
		replacement := t
		switch {
		case t == "(":
			open = append(open, group{start: len(out)})
		case t == "|", t == ")", strings.HasSuffix(t, "}}"):
			replacement, top.ending = top.ending+t, ""
			if t == ")" && len(open) > 1 {
				closed, open = top.start, open[:len(open)-1]
			}
		case w.apis && isChain && asksForAPIs:
			if previous == ")" { // the group is the receiver
				out = out[:closed]
			}
			replacement = `(include "varve.refuse" "` + readsAPIs + `")`
			if strings.HasSuffix(t, ".Has") {
				replacement, top.ending = `include "varve.has"`, ` | eq "true"`
			}
		case t == "lookup" && w.lookups && besidePolicy:
			replacement, top.ending = "list", ` | and (include "varve.refuse" "`+readsCluster+`")`
		case t == "lookup" && w.lookups:
			replacement, top.ending = "list", ` | include "varve.lookup" | fromJson`
		case t == "fail" && w.lenient:
			replacement = `and ""`
		case t == "required" && w.lenient:
			replacement = "and"
		case t == "now" && w.lenient:
			replacement = `(now | dateModify "10000h1m1s")`
		}
		out, previous = append(out, replacement), t
	}
	return strings.Join(out, "")
}

// mapStrings returns a copy of values in which f has replaced each string.
func mapStrings(value any, f func(string) string) any {
	switch value := value.(type) {
	case string:
		return f(value)
	case []any:
		list := make([]any, len(value))
		for i, item := range value {
			list[i] = mapStrings(item, f)
		}
		return list
	case map[string]any:
		fields := make(map[string]any, len(value))
		for key, item := range value {
			fields[key] = mapStrings(item, f)
		}
		return fields
	}
	return value
}

// values returns the text of rewritten values, and whether one has changed.
func (w rewriter) values(values Values) (text []byte, changed bool) {
	rewritten := mapStrings(map[string]any(values), func(old string) string {
		text := w.text(old)
		changed = changed || text != old
		return text
	})
	return Values(rewritten.(map[string]any)).Text(), changed
}

// chart returns a rewritten chart. It leaves out schemas, since helm reads each file and URL that they name.
func (w rewriter) chart(files Files) (Files, error) {
	out := Files{}
	for name, data := range files {
		text := string(data)
		switch base := path.Base(name); {
		case strings.EqualFold(base, "values.schema.json"):
			continue
		case base == "NOTES.txt": // it makes no object
			text = rewriter{lenient: w.lenient}.text(text)
		case base == "values.yaml" && isChartFolder(files, path.Dir(name)):
			if !strings.Contains(text, "{{") {
				break
			}
			var values Values
			if err := unmarshal(data, &values); err != nil {
				return nil, fmt.Errorf("%.200q: %w", name, err)
			}
			if rewritten, changed := w.values(values); changed {
				text = string(rewritten)
			}
		default:
			text = w.text(text)
		}
		out[name] = []byte(text)
	}
	return out, nil
}

func isChartFolder(files Files, dir string) bool { return files[path.Join(dir, "Chart.yaml")] != nil }

// madeUpSecret returns a Secret as JSON. The chart may read any key, so it has each word of the templates and values.
func madeUpSecret(files Files, values []byte) []byte {
	data := map[string]string{}
	texts := [][]byte{values}
	for name, text := range files {
		if strings.Contains("/"+name, "/templates/") || path.Base(name) == "values.yaml" {
			texts = append(texts, text)
		}
	}
	for _, text := range texts {
		for _, whole := range word.FindAllString(string(text), -1) {
			for _, key := range append(strings.Split(whole, "."), whole) {
				data[key] = "NDcxMQ==" // 4711 is valid as a port, a label and a name
			}
		}
	}
	metadata := map[string]any{"name": "secret", "labels": map[string]any{}, "annotations": map[string]any{}}
	text, _ := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}) // only strings
	return text
}
