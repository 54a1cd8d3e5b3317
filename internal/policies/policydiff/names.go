package policydiff

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// sampleName is a DNS name that stands for the names of a selector.
type sampleName struct {
	selector policy.FQDNSelector
	name     string
}

// sampleNames returns names for each of some selectors. If selectors among these and others match all samples of one,
// they match all its names: each wildcard is filled with a text that only another wildcard can match.
func sampleNames(selectors, others []policy.FQDNSelector) (samples []sampleName) {
	var spelled strings.Builder // labels that have a wildcard
	depth := 0
	for _, s := range slices.Concat(selectors, others) {
		labels := strings.Split(s.String(), ".")
		depth = max(depth, len(labels))
		for _, l := range labels {
			if strings.Contains(l, "*") {
				spelled.WriteString(l)
			}
		}
	}
	const letters, longerThanALabel = "_-0123456789abcdefghijklmnopqrstuvwxyz", 64
	unused := max(0, strings.IndexFunc(letters, func(r rune) bool { return !strings.ContainsRune(spelled.String(), r) }))
	filler := strings.Repeat(letters[unused:unused+1], longerThanALabel)
	for _, s := range selectors {
		text, deep := strings.CutPrefix(s.String(), "**.")
		if s.IsEverything() {
			text, deep = "", true
		}
		text = strings.ReplaceAll(text, "*", filler)
		if !deep {
			samples = append(samples, sampleName{s, text})
		}
		for n := 1; deep && n <= depth; n++ {
			samples = append(samples, sampleName{s, strings.Repeat(filler+".", n) + text})
		}
	}
	return samples
}

// nameIndex finds the selectors that match a DNS name. It has them by the labels after their last wildcard.
type nameIndex map[string][]policy.FQDNSelector

func newNameIndex(selectors []policy.FQDNSelector) nameIndex {
	x := nameIndex{}
	for _, s := range selectors {
		suffix := s.String()
		if i := strings.LastIndexByte(suffix, '*'); i >= 0 {
			_, suffix, _ = strings.Cut(suffix[i:], ".")
		}
		x[suffix] = append(x[suffix], s)
	}
	return x
}

func (x nameIndex) matching(name string) (all []policy.FQDNSelector) {
	for suffix, more := name, name != ""; more; _, suffix, more = strings.Cut(suffix, ".") {
		for _, s := range x[suffix] {
			if s.Matches(name) {
				all = append(all, s)
			}
		}
	}
	return all
}

func shownName(s policy.FQDNSelector) string { return strings.TrimSuffix(s.String(), ".") }

// namesWithin reports whether wide selects every name that narrow selects. Both have texts of selectors.
func namesWithin(narrow, wide []string) bool {
	parse := func(texts []string) (all []policy.FQDNSelector) {
		for _, text := range texts {
			s, _ := policy.ParseFQDN("", text) // it comes from a compiled policy
			all = append(all, s)
		}
		return all
	}
	selectors := parse(wide)
	index := newNameIndex(selectors)
	return every(sampleNames(parse(narrow), selectors), func(n sampleName) bool { return index.matching(n.name) != nil })
}

// compareNames adds the changes for addresses that a profile's parties learn from DNS. These are in the world, which
// has no ingress policy. It leaves out what the change for the addresses themselves says.
func (c *comparison) compareNames(p *profile, judges [2]*judge, groups []Set) error {
	var selectors []policy.FQDNSelector
	for r := range c.rules(p) {
		for i := range r.Peers {
			if s := r.Peers[i].FQDN; s != (policy.FQDNSelector{}) {
				selectors = append(selectors, s)
			}
		}
	}
	if selectors == nil {
		return nil
	}
	slices.SortFunc(selectors, policy.FQDNSelector.Compare)
	selectors = slices.Compact(selectors)
	samples := append([]sampleName{{}}, sampleNames(selectors, nil)...) // the first one is no name
	index, matching, samplesOf := newNameIndex(selectors), make([][]policy.FQDNSelector, len(samples)), map[policy.FQDNSelector][]int{}
	for k, s := range samples {
		matching[k], samplesOf[s.selector] = index.matching(s.name), append(samplesOf[s.selector], k)
	}
	servers := map[changeKey]Set{}
	p.byName = map[policy.FQDNSelector][]class{}
	for i, g := range groups {
		if !c.hasRanges.Has(g.first()) {
			continue
		}
		pairs := make([]int, len(samples))
		for k := range samples {
			var err error
			pairs[k], err = c.ask(judges, policy.Egress, i, matching[k])
			if err != nil {
				return err
			}
		}
		for k := 1; k < len(samples); k++ {
			own, wider := samples[k].selector, []int{0}
			if !c.isSame(pairs[k]) {
				p.byName[own] = append(p.byName[own], class{g, pairs[k]})
			}
			for _, s := range matching[k] {
				if s != own {
					wider = append(wider, samplesOf[s]...)
				}
			}
			effects := c.effectsOf(pairs[k], pairs[0], c.beyond)
			for _, w := range wider {
				effects = append(effects, c.effectsOf(pairs[k], pairs[w], kept)...)
			}
			for _, e := range effects {
				key := changeKey{effect: e, name: shownName(own)}
				servers[key] = servers[key].with(g)
			}
		}
	}
	for key, to := range servers {
		key.parties = to.key()
		change := c.change(key)
		change.From, change.To = change.From.with(newSet(len(c.parties), p.members...)), to
	}
	return nil
}

// beyond returns the effect for a name, unless its addresses have the same one without the name.
func (c *comparison) beyond(name, address [2]access) effect {
	if e := c.effectOf(name); !e.sameBesidesPorts(c.effectOf(address)) {
		return e
	}
	return effect{}
}

// kept finds the ports that stay open for a name, while they close for something that includes it.
func kept(name, wider [2]access) effect {
	staysOpen := name[Old].open && name[New].open
	if staysOpen && wider[Old].open && !wider[New].open {
		return effect{kind: Kept}
	}
	return effect{}
}
