package reduce

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/policy"
)

// alternative matches the first step of a path, if it leads to an item of a list of alternatives. A rule
// allows less without such an item, unless it is the last one: an empty list often means everything.
var alternative = regexp.MustCompile(`^(?:rules\.)?((?:from|to)\w*|ports|icmps|fields|http|dns)\[(\d+)\]\.?`)

// allowLess removes the smallest parts of an allow rule that have the problems.
func (r *reducer) allowLess(at place, rule object, problems []*policy.FieldError) {
	entries, slots, whole := objects(rule, "toPorts"), list(rule, "toPorts"), false
	effects := make([]string, len(problems))
	var removals []func()
	for i, p := range problems {
		items, index, path := enclosing(rule, p.Path)
		switch {
		case p.Path == "authentication" && child(rule, p.Path)["mode"] == "disabled":
			delete(rule, p.Path)
			effects[i] = "the rule holds without it"
		case items != nil:
			removals = append(removals, func() { items[index] = nil })
			effects[i] = path + " of this rule allows nothing"
		default:
			delete(rule, p.Path)
			whole = true
		}
	}
	for _, remove := range removals {
		remove()
	}
	var closed []any
	for i, entry := range entries {
		if whole || slots[i] == nil || !sweep(entry) {
			slots[i] = nil
			closed = append(closed, closedEntry(at, rule, entry)...)
		}
	}
	if len(closed) > 0 {
		rule["toPorts"] = slices.Concat(slots, closed)
	}
	if (whole && len(closed) == 0) || !sweep(rule) {
		r.allowNothing(at, rule)
		whole = true
	}
	for i, p := range problems {
		if whole {
			effects[i] = "this rule allows nothing"
		}
		r.note(at.path, p, effects[i])
	}
}

// allowNothing makes a rule that only isolates.
func (r *reducer) allowNothing(at place, rule object) {
	clear(rule)
	if r.isKubernetes() { // there an empty rule allows everything; this selector contradicts itself
		rule[at.prefix()] = []any{object{"namespaceSelector": object{"matchExpressions": []any{
			object{"key": "kubernetes.io/metadata.name", "operator": "Exists"},
			object{"key": "kubernetes.io/metadata.name", "operator": "DoesNotExist"},
		}}}}
	}
}

// enclosing returns the innermost alternative on a path: its list, its index and its own path. The list is nil
// if there is none.
func enclosing(o object, path string) (items []any, index int, own string) {
	for rest := path; ; {
		step := alternative.FindStringSubmatch(rest)
		if step == nil {
			return items, index, own
		}
		if strings.HasPrefix(rest, "rules.") {
			o = child(o, "rules")
		}
		i, err := strconv.Atoi(step[2])
		if err != nil || i >= len(list(o, step[1])) {
			return items, index, own
		}
		rest = rest[len(step[0]):]
		items, index, own = list(o, step[1]), i, strings.TrimSuffix(path[:len(path)-len(rest)], ".")
		o, _ = items[i].(object)
	}
}

// sweep deletes the items of lists that are nil, and the items that lose a whole list in this way. It returns
// false if o itself has lost a whole list.
func sweep(o object) bool {
	ok := true
	for field, value := range o {
		switch value := value.(type) {
		case object:
			ok = sweep(value) && ok
		case []any:
			kept := slices.DeleteFunc(value, func(item any) bool {
				inner, isObject := item.(object)
				return item == nil || (isObject && !sweep(inner))
			})
			o[field] = kept
			ok = ok && (len(kept) > 0 || len(value) == 0)
		}
	}
	return ok
}

// closedEntry returns what must replace a removed entry of toPorts. An entry with rules about requests also
// restricts: on its ports it takes precedence over a rule for more ports. If the spec may have such a rule, the
// ports get a rule that no request matches.
func closedEntry(at place, rule, entry object) []any {
	restricts := slices.ContainsFunc([]string{"rules", "serverNames", "listener", "terminatingTLS", "originatingTLS"}, func(f string) bool {
		return entry[f] != nil
	})
	wider := slices.ContainsFunc(objects(at.spec, at.section), func(other object) bool {
		return hasManyPorts(at, other) && mayOverlap(at, rule, other)
	})
	if !restricts || !wider || at.head["nodeSelector"] != nil {
		return nil
	}
	rules, isDNS := object{"http": []any{object{"method": `[^\s\S]`}}}, child(entry, "rules")["dns"] != nil
	if isDNS {
		rules = object{"dns": []any{object{"matchName": "invalid"}}}
	}
	var ports []any
	for _, port := range objects(entry, "ports") {
		protocol, _ := port["protocol"].(string)
		switch {
		case port["port"] == nil || port["port"] == "0":
		case isDNS:
			ports = append(ports, port)
		case slices.Contains([]string{"", "ANY", "TCP"}, strings.ToUpper(protocol)):
			ports = append(ports, object{"port": port["port"], "endPort": port["endPort"], "protocol": "TCP"})
		}
	}
	if len(ports) == 0 {
		return nil
	}
	return []any{object{"ports": ports, "rules": rules}}
}

// hasManyPorts reports whether a rule allows all ports or a range.
func hasManyPorts(at place, rule object) bool {
	for _, entry := range objects(rule, "toPorts") {
		if slices.ContainsFunc(objects(entry, "ports"), func(p object) bool { return p["port"] == "0" || p["endPort"] != nil }) {
			return true
		}
	}
	return len(list(rule, "toPorts"))+len(list(rule, "icmps")) == 0 && peerKind(at, rule) != ""
}

// mayOverlap returns false only if no peer can match both rules.
func mayOverlap(at place, a, b object) bool {
	if peerKind(at, a) != "Endpoints" {
		a, b = b, a
	}
	if peerKind(at, a) != "Endpoints" {
		return true
	}
	switch peerKind(at, b) {
	case "CIDR", "CIDRSet", "FQDNs", "Groups":
		return false
	case "Entities":
		return slices.ContainsFunc(list(b, at.prefix()+"Entities"), func(e any) bool {
			name, _ := e.(string)
			return policy.Entity(name).MatchesPods()
		})
	case "Endpoints":
		for _, x := range objects(a, at.prefix()+"Endpoints") {
			if slices.ContainsFunc(objects(b, at.prefix()+"Endpoints"), func(y object) bool { return !contradict(x, y) }) {
				return true
			}
		}
		return false
	}
	return true
}

// contradict reports whether two selectors want different values of one label.
func contradict(a, b object) bool {
	for key, value := range child(a, "matchLabels") {
		x, _ := value.(string)
		if y, ok := child(b, "matchLabels")[key].(string); ok && x != y {
			return true
		}
	}
	return false
}
