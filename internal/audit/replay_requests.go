package audit

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

const (
	// maxVariants limits how many variants of one request are tried.
	maxVariants = 4096
	// maxKeptVariants limits how many results of [requestRules.variantsOf] are kept.
	maxKeptVariants = 10_000
)

// unreadable stands for all that is neither HTTP nor TLS with a server name. Only a port without rules lets it pass.
var unreadable = &policy.HTTPRequest{Header: func(string) []string { return nil }}

// unknownField is a part of a request that the record lacks, with one value for each case that rules can tell apart.
type unknownField struct {
	header string // empty: the query
	values []string
}

// The values of a header that no rule names.
const (
	noHeader    = ""
	otherHeader = "\x00"
)

func (u unknownField) String() string {
	if u.header == "" {
		return missingQuery
	}
	return missingHeader + u.header
}

// variants are the requests that a recorded one may have been: all combinations of the values of the fields.
type variants struct {
	recorded *flows.Request
	fields   []unknownField
	count    int
	// matched has the rules of which one has allowed the request; nil if that is not known.
	matched *policy.L7Matcher
	// missing is set instead of all that if the variants cannot be listed. It says what the record lacks.
	missing []string
}

// request returns a variant, or nil if the recorded rule would not have allowed it.
func (v *variants) request(i int) *policy.HTTPRequest {
	headers := map[string][]string{}
	out := &policy.HTTPRequest{Method: v.recorded.Method, Path: v.recorded.Path, Host: v.recorded.Host, HasStandIns: true}
	out.Header = func(name string) []string { return headers[name] }
	for _, field := range v.fields {
		if value := field.values[i%len(field.values)]; field.header == "" {
			out.Path += value
		} else if value != noHeader {
			headers[field.header] = []string{value}
		}
		i /= len(field.values)
	}
	if v.matched != nil && !v.matched.Request(out).Allowed {
		return nil
	}
	return out
}

// deciding returns the fields on which a result depends. results has one for each variant, or nil.
func (v *variants) deciding(results []*flowResult) (names []string) {
	stride := 1
	for _, field := range v.fields {
		first, depends := map[int]*flowResult{}, false
		for i, result := range results {
			others := i - i/stride%len(field.values)*stride // is equal for variants that differ only in this field
			if first[others] == nil {
				first[others] = result
			}
			depends = depends || (result != nil && result.differs() != first[others].differs())
		}
		stride *= len(field.values)
		if depends {
			names = append(names, field.String())
		}
	}
	if names == nil { // the fields change only together
		return v.fieldNames()
	}
	return names
}

func (v *variants) fieldNames() (names []string) {
	for _, field := range v.fields {
		if len(field.values) != 1 {
			names = append(names, field.String())
		}
	}
	return names
}

// requestRules finds what HTTP rules look at. The zero value is ready for use.
type requestRules struct {
	matchers map[string]*policy.L7Matcher // for single rules
	finders  map[string]*queryFinder
	variants map[variantsKey]*variants
}

type variantsKey struct {
	request *flows.Request
	was, is [2]*policy.L7Rules
}

// variantsOf returns the variants of a request that the real rules and the other ones can tell apart.
func (x *requestRules) variantsOf(request *flows.Request, was, is sides) (*variants, error) {
	key := variantsKey{request, was.requests(), is.requests()}
	if v := x.variants[key]; v != nil {
		return v, nil
	}
	if x.variants == nil || len(x.variants) == maxKeptVariants {
		*x = requestRules{map[string]*policy.L7Matcher{}, map[string]*queryFinder{}, map[variantsKey]*variants{}}
	}
	v, err := x.findVariants(key)
	x.variants[key] = v
	return v, err
}

func (x *requestRules) findVariants(key variantsKey) (v *variants, err error) {
	request, rules := key.request, httpRules(key.was[0], key.was[1], key.is[0], key.is[1])
	v = &variants{recorded: request, missing: cutOff(request, rules)}
	if key.editsOtherHeaders() {
		v.missing = append(v.missing, missingEdits)
	}
	if comparesSecrets(rules) && !key.keepsRules() {
		v.missing = append(v.missing, missingSecret)
	}
	query, err := x.queriesOf(request, rules)
	if err != nil {
		return nil, err
	}
	if len(query) == 0 {
		v.missing = append(v.missing, missingQuery)
	}
	if v.missing != nil {
		return v, nil
	}
	headers, err := x.headersOf(request, query, rules)
	if err != nil {
		return nil, err
	}
	v.fields, v.count = append([]unknownField{{values: query}}, headers...), 1
	for _, field := range v.fields {
		v.count *= len(field.values)
		if v.count > maxVariants {
			return &variants{missing: v.fieldNames()}, nil
		}
	}
	named := slices.DeleteFunc(httpRules(key.was[0], key.was[1]), func(r policy.HTTPRule) bool { return !r.HasText(request.Rule) })
	if len(named) > 0 {
		v.matched, err = x.matcher(named...)
	}
	return v, err
}

func httpRules(all ...*policy.L7Rules) (rules []policy.HTTPRule) {
	for _, r := range all {
		if r != nil {
			rules = append(rules, r.HTTP...)
		}
	}
	return rules
}

func sameRules(a, b *policy.L7Rules) bool {
	if a == b {
		return true
	}
	return a != nil && b != nil && a.Text() == b.Text()
}

func (k variantsKey) keepsRules() bool {
	same := func(d policy.Direction) bool { return k.was[d] == k.is[d] || sameRules(k.was[d], k.is[d]) }
	return same(policy.Egress) && same(policy.Ingress)
}

// comparesSecrets reports whether one rule takes a header's value from a secret, and another one has another source for it.
// Nobody knows whether the two values are equal.
func comparesSecrets(rules []policy.HTTPRule) bool {
	first := map[string]policy.HTTPHeader{}
	for _, r := range rules {
		for _, h := range r.Headers {
			other, seen := first[h.Name]
			switch {
			case h.Value == "":
			case !seen:
				first[h.Name] = h
			case h.Secret != other.Secret || h.Fallback != other.Fallback:
				return true
			}
		}
	}
	return false
}

// editsOtherHeaders reports whether the client's rules may change the headers that the server's rules look at in another way.
func (k variantsKey) editsOtherHeaders() bool {
	edits := func(r policy.HTTPRule) bool {
		return slices.ContainsFunc(r.Headers, func(h policy.HTTPHeader) bool { return h.Mismatch != "" && h.Mismatch != "LOG" })
	}
	looks := func(r policy.HTTPRule) bool { return len(r.Headers) > 0 }
	return slices.ContainsFunc(httpRules(k.was[policy.Egress], k.is[policy.Egress]), edits) &&
		slices.ContainsFunc(httpRules(k.is[policy.Ingress]), looks) && !sameRules(k.was[policy.Egress], k.is[policy.Egress])
}

func looksAtPath(r policy.HTTPRule) bool { return r.Path != "" && r.Path != ".*" && r.Path != "/.*" }

// cutOff returns the texts of a request that are recorded only in part, if a rule looks at them.
func cutOff(request *flows.Request, rules []policy.HTTPRule) (missing []string) {
	looksAt := map[string]func(policy.HTTPRule) bool{
		"method": func(r policy.HTTPRule) bool { return r.Method != "" },
		"path":   looksAtPath,
		"host":   func(r policy.HTTPRule) bool { return r.Host != "" || looksAtPath(r) },
	}
	for _, field := range flows.CutFields(request) {
		if slices.ContainsFunc(rules, looksAt[field]) {
			missing = append(missing, missingEnd+field)
		}
	}
	return missing
}

// plainPrefix matches the expressions that give one result for all queries, however a server reads the path.
var plainPrefix = regexp.MustCompile(`^[\w/~%-]*\.\*$`)

// queriesOf returns the queries to try, with "" for none. The result is empty if they cannot be listed.
func (x *requestRules) queriesOf(request *flows.Request, rules []policy.HTTPRule) (all []string, err error) {
	var paths []string
	for _, r := range rules {
		if r.Path != "" && !plainPrefix.MatchString(r.Path) {
			paths = append(paths, r.Path)
		}
	}
	if len(paths) == 0 || request.Query == flows.WithoutQuery || !strings.HasPrefix(request.Path, "/") {
		return []string{""}, nil
	}
	if policy.PathProblem(request.Path) != "" { // rules match each of its readings
		return nil, nil
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	key := strings.Join(paths, "\x00")
	if x.finders[key] == nil {
		x.finders[key], err = newQueryFinder(paths)
		if err != nil {
			return nil, err
		}
	}
	all = x.finders[key].After(request.Path)
	if all == nil || request.Query == flows.WithQuery {
		return all, nil
	}
	return append([]string{""}, all...), nil
}

// headersOf returns the headers on which it depends whether a rule allows a request with one of the queries.
func (x *requestRules) headersOf(request *flows.Request, query []string, rules []policy.HTTPRule) (fields []unknownField, err error) {
	values := map[string][]string{}
	for _, r := range rules {
		if len(r.Headers) == 0 {
			continue
		}
		rest, err := x.matcher(policy.HTTPRule{Method: r.Method, Path: r.Path, Host: r.Host})
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(query, func(q string) bool {
			return rest.Request(&policy.HTTPRequest{Method: request.Method, Path: request.Path + q, Host: request.Host}).Allowed
		}) {
			continue
		}
		for _, h := range r.Headers {
			if h.Mismatch == "" && (h.Name != "host" || request.Host == "") {
				values[h.Name] = append(values[h.Name], noHeader, otherHeader, h.Value)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		slices.Sort(values[name])
		fields = append(fields, unknownField{name, slices.Compact(values[name])})
	}
	return fields, nil
}

func (x *requestRules) matcher(rules ...policy.HTTPRule) (m *policy.L7Matcher, err error) {
	alone := &policy.L7Rules{HTTP: rules}
	text := alone.Text()
	m = x.matchers[text]
	if m == nil {
		m, err = alone.Matcher()
		x.matchers[text] = m
	}
	return m, err
}
