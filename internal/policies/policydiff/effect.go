package policydiff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// effect is a [Change] without its parties. The zero value means that nothing changes.
type effect struct {
	kind          ChangeKind
	before, after string
	ports         Ports
}

func (e effect) sameBesidesPorts(o effect) bool {
	return e.kind == o.kind && e.before == o.before && e.after == o.after
}

// effectsOf returns the numbers of the effects that findEffects returns.
func (c *comparison) effectsOf(first, second int, decide func(first, second [2]access) effect) (numbers []int) {
	for _, e := range c.findEffects(first, second, decide) {
		numbers = append(numbers, c.effects.add(fmt.Sprintf("%s %q %q %s", e.kind, e.before, e.after, e.ports.list()), e))
	}
	return numbers
}

// findEffects walks over the ports of two pairs. It returns the effects that decide finds there.
func (c *comparison) findEffects(first, second int, decide func(first, second [2]access) effect) (found []effect) {
	a, b := c.pairs.values[first], c.pairs.values[second]
	rest := [4]outcome{c.outcomes.values[a[Old]], c.outcomes.values[a[New]], c.outcomes.values[b[Old]], c.outcomes.values[b[New]]}
	for len(rest[0]) > 0 {
		r := rest[0][0].PortRange
		for _, o := range rest {
			r.First, r.Last = max(r.First, o[0].First), min(r.Last, o[0].Last)
		}
		if e := decide([2]access{rest[0][0].access, rest[1][0].access}, [2]access{rest[2][0].access, rest[3][0].access}); e.kind != "" {
			i := slices.IndexFunc(found, e.sameBesidesPorts)
			if i < 0 {
				i, found = len(found), append(found, e)
			}
			found[i].ports = found[i].ports.with(r)
		}
		for i, o := range rest {
			if o[0].Last == r.Last {
				rest[i] = o[1:]
			}
		}
	}
	return found
}

// combine returns the effects on connections whose client has one pair, and whose server has the other.
func (c *comparison) combine(egress, ingress int) []int {
	key := [2]int{egress, ingress}
	effects, ok := c.combined[key]
	if !ok {
		effects = c.effectsOf(egress, ingress, func(out, in [2]access) effect {
			return c.effectOf([2]access{both(out[Old], in[Old]), both(out[New], in[New])})
		})
		c.combined[key] = effects
	}
	return effects
}

// both returns what passes the client's egress and then the server's ingress.
func both(egress, ingress access) access {
	if !egress.open || !ingress.open {
		return access{}
	}
	egress.audited = egress.audited || ingress.audited
	egress.requests[policy.Ingress] = ingress.requests[policy.Ingress]
	return egress
}

// effectOf compares what passes before and after.
func (c *comparison) effectOf(a [2]access) effect {
	was, is := a[Old], a[New]
	switch {
	case was == is:
		return effect{}
	case !is.open:
		return effect{kind: Closed}
	case !was.open && is.audited:
		return effect{kind: Opened, after: "by audit mode"}
	case !was.open && is.contents == contents{}:
		return effect{kind: Opened}
	case !was.open:
		return effect{kind: Opened, after: is.contents.String()}
	}
	key := [2]contents{was.contents, is.contents}
	e, ok := c.contents[key]
	if !ok {
		e.kind = compareContents(was.contents, is.contents)
		if e.kind != "" {
			e.before, e.after = was.contents.String(), is.contents.String()
		}
		c.contents[key] = e
	}
	switch {
	case e.kind != "" || was.audited == is.audited:
		return e
	case is.audited:
		return effect{kind: Audited}
	}
	return effect{kind: Unaudited}
}

// conditional returns the effect as one that depends on a condition.
func (e effect) conditional() effect {
	switch e.kind {
	case Opened, WouldOpen:
		e.kind = WouldOpen
	case Closed, WouldClose:
		e.kind = WouldClose
	case Audited:
		return effect{kind: WouldChange, before: "allowed", after: "by audit mode", ports: e.ports}
	case Unaudited:
		return effect{kind: WouldChange, before: "by audit mode", after: "allowed", ports: e.ports}
	default:
		e.kind = WouldChange
	}
	return e
}

// Under returns the change as one that happens only if some conditions hold.
func (c Change) Under(conditions []string) Change {
	if c.If != "" {
		conditions = append(slices.Clone(conditions), c.If)
	}
	c.If = strings.Join(conditions, ", and ")
	if c.Kind != Kept {
		e := effect{kind: c.Kind, before: c.Before, after: c.After}.conditional()
		c.Kind = e.kind
		c.Before, c.After = e.before, e.after
	}
	return c
}
