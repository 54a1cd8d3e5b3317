package charts

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
)

// A template can ask for facts that only its deployer knows. So a release is rendered in several variants, which assume
// other facts, and their objects are compared.
//
// A fact completes the sentence "it depends on ...".
const (
	factChance  = "chance or the time"
	factUpgrade = "whether the release is installed or upgraded"
	factSuffix  = "the suffix that Flux adds to the chart's version"
	factOlder   = "whether Kubernetes is older than " + kubeVersion
	factNewer   = "whether Kubernetes is newer than " + kubeVersion
	factSecret  = "a Secret that the chart reads with lookup"
	factAPI     = "whether the cluster has " // the API follows
)

// kubeVersion is the version of Kubernetes whose objects count. Helm's own default depends on how it was built.
const kubeVersion = "1.34.0"

// maxFacts is how many facts a release may depend on.
const maxFacts = 32

// variant has the facts that one run of helm assumes to be true.
type variant []string

func (v variant) has(fact string) bool { return slices.Contains(v, fact) }

// flipped returns the variant that assumes the opposite of one fact.
func (v variant) flipped(fact string) variant {
	if !v.has(fact) {
		return append(slices.Clone(v), fact)
	}
	return slices.DeleteFunc(slices.Clone(v), func(other string) bool { return other == fact })
}

// isLenient reports whether the variant has made-up data. The chart's own checks are then off: they would refuse an
// upgrade without the real passwords, for example.
func (v variant) isLenient() bool {
	return v.has(factChance) || v.has(factUpgrade) || v.has(factSecret)
}

func (v variant) kubeVersion() string {
	switch {
	case v.has(factOlder) && v.has(factNewer):
		return "1.32.0"
	case v.has(factOlder):
		return "1.30.0" // the oldest that varve's chart takes
	case v.has(factNewer):
		return "1.99.0"
	}
	return kubeVersion
}

func (v variant) apis() (apis []string) {
	for _, fact := range v {
		if api, ok := strings.CutPrefix(fact, factAPI); ok {
			apis = append(apis, api)
		}
	}
	return apis
}

// combinations returns variants in which each two facts have all four combinations, if the variant with all facts is
// added. Up to three facts have all their combinations. The first variant has no fact.
func combinations(facts []string) []variant {
	all := []variant{nil}
	add := func(isTrue func(i int) bool) {
		var v variant
		for i, fact := range facts {
			if isTrue(i) {
				v = append(v, fact)
			}
		}
		all = append(all, v)
	}
	if len(facts) <= 3 {
		for set := 1; set < 1<<len(facts)-1; set++ {
			add(func(i int) bool { return set>>i&1 == 1 })
		}
		return all
	}
	// Two indexes differ in some bit.
	for bit := range bits.Len(uint(len(facts) - 1)) {
		add(func(i int) bool { return i>>bit&1 == 1 })
		add(func(i int) bool { return i>>bit&1 == 0 })
	}
	return all
}

// exploration renders the variants of one release.
type exploration struct {
	// render runs helm. asked has the facts that the chart may ask for; any other question ends the run.
	render func(v variant, asked []string) ([]byte, error)
	// likely has the facts that the chart mentions or has asked for. The unlikely ones only change in one variant.
	likely, unlikely []string
	results          map[string]result
}

type result struct {
	text []byte
	err  error
}

// errNewFact is returned when the chart has asked for a further fact, so that more variants are needed.
var errNewFact = errors.New("the chart asks for a further fact")

var question = regexp.MustCompile(`varve (asks for|cannot answer) <([^<>]+)>`)

func (e *exploration) run(v variant) ([]byte, error) {
	key := strings.Join(slices.Sorted(slices.Values(v)), "\n")
	if r, ok := e.results[key]; ok {
		return r.text, r.err
	}
	text, err := e.render(v, e.likely)
	if refused, ok := errors.AsType[*refusal](err); ok {
		switch match := question.FindStringSubmatch(refused.reason); {
		case match == nil:
		case match[1] == "cannot answer":
			err = fmt.Errorf("%.200s", match[2])
		case len(e.likely) == maxFacts || slices.Contains(e.likely, match[2]):
			err = fmt.Errorf("it asks for over the limit of %d facts about the cluster", maxFacts)
		default:
			e.likely = append(e.likely, match[2])
			return nil, errNewFact
		}
	}
	e.results[key] = result{text, err}
	return text, err
}

// output returns what all variants agree on.
func (e *exploration) output() (Output, error) {
	for {
		if out, err := e.compare(); !errors.Is(err, errNewFact) {
			return out, err
		}
	}
}

func (e *exploration) compare() (Output, error) {
	var withAPIs variant
	for _, api := range variant(e.likely).apis() {
		withAPIs = append(withAPIs, factAPI+api)
	}
	variants := append(combinations(e.likely), withAPIs, slices.Concat(e.unlikely, e.likely))

	// The first variant that helm takes is the reference. Where the chart refuses, the deployer deploys nothing.
	var reference *comparison
	var assumed variant
	var refused error
	for _, v := range variants {
		if v.isLenient() {
			continue
		}
		text, err := e.run(v)
		if err == nil {
			reference, assumed = newComparison(text), v
			break
		}
		if !isRefusal(err) {
			return Output{}, err
		}
		refused = cmp.Or(refused, err)
	}
	if reference == nil {
		return Output{}, refused
	}

	for _, v := range variants {
		text, err := e.run(v)
		switch {
		case isRefusal(err) && v.isLenient():
			return Output{}, fmt.Errorf("it may depend on %s: %w", e.cause(assumed, v, reference), err)
		case isRefusal(err): // as above
		case err != nil:
			return Output{}, err
		default:
			if name := reference.add(text); name != "" {
				return Output{}, fmt.Errorf("%.200s depends on %s", name, e.cause(assumed, v, reference))
			}
		}
	}
	return reference.output(), nil
}

// readsNoSecret fails if the chart reads a Secret. It is for the templates with policies, which may compare a Secret with
// any value, so that no made-up one would do. facts are those of the whole chart.
func (e *exploration) readsNoSecret(facts []string) error {
	e.likely = variant(facts).flipped(factSecret)
	for _, v := range []variant{{factChance}, slices.Concat(e.unlikely, e.likely)} {
		switch _, err := e.run(v); {
		case errors.Is(err, errNewFact):
			return errors.New(readsCluster)
		case err != nil:
			return fmt.Errorf("its policies may depend on %s: %w", factSecret, err)
		}
	}
	return nil
}

// cause names the fact by which a variant differs from the reference, or else all that may do so together.
func (e *exploration) cause(assumed, v variant, reference *comparison) string {
	var facts []string
	for _, fact := range slices.Concat(e.unlikely, e.likely) {
		if assumed.has(fact) == v.has(fact) {
			continue
		}
		if text, err := e.run(assumed.flipped(fact)); err != nil || reference.add(text) != "" {
			return fact
		}
		facts = append(facts, fact)
	}
	return phrase.List(facts, 3)
}
