package policydiff

import (
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
)

// Describe names a set for people: "everyone except shop/web", "shop/*, world". A list in it has at most limit
// items, and then says how many more there are.
func (r *Result) Describe(s Set, limit int) string {
	text, items := r.describe(s.Has, limit)
	rest, others := r.describe(func(i int) bool { return !s.Has(i) }, limit)
	switch {
	case others == 0:
		return "everyone"
	case others+1 < items && !strings.Contains(rest, " except "):
		return "everyone except " + rest
	}
	return text
}

// describe names the parties for which has is true. It also returns how many names that takes without a limit.
func (r *Result) describe(has func(int) bool, limit int) (text string, items int) {
	var parts, nodes []string
	allNodes := true
	for i, p := range r.Peers {
		if p.Namespace == "" && p.Kind != Range {
			allNodes = allNodes && has(i)
			if has(i) {
				nodes = append(nodes, p.Name)
			}
		}
	}
	pods, rest := r.pods(has), r.pods(func(i int) bool { return !has(i) })
	allPods := len(pods) > 1 && len(rest) == 0
	switch {
	case allPods && allNodes:
		parts, nodes, items = []string{"cluster"}, nil, 1
	case allPods:
		parts, items = []string{"all workloads"}, 1
	case len(rest)+1 < len(pods):
		parts, items = []string{"all workloads except " + phrase.List(rest, limit)}, len(rest)+1
	case len(pods) > 0:
		parts, items = []string{phrase.List(pods, limit)}, len(pods)
	}
	if allNodes && nodes != nil {
		nodes = []string{"all nodes and entities"}
	}
	if nodes != nil {
		parts = append(parts, phrase.List(nodes, limit))
	}
	world, n := r.world(has, limit)
	if world != nil {
		parts = append(parts, phrase.List(world, limit))
	}
	if strings.Contains(strings.Join(parts, ""), " except ") {
		return strings.Join(parts, "; "), items + len(nodes) + n
	}
	return strings.Join(parts, ", "), items + len(nodes) + n
}

// pods names workloads and their stand-ins. A whole namespace is "NAMESPACE/*".
func (r *Result) pods(has func(int) bool) (names []string) {
	for i := 0; i < len(r.Peers); {
		namespace, first, before := r.Peers[i].Namespace, i, len(names)
		for ; i < len(r.Peers) && r.Peers[i].Namespace == namespace; i++ {
			if namespace != "" && has(i) {
				names = append(names, r.Peers[i].Name)
			}
		}
		if n := len(names) - before; n > 1 && n == i-first {
			names = append(names[:before], namespace+"/*")
		}
	}
	return names
}

// world names ranges as prefixes with exceptions. It also returns how many prefixes it names.
func (r *Result) world(has func(int) bool, limit int) (names []string, items int) {
	type block struct {
		name   string
		except []string
	}
	var blocks []*block
	var around []int // the ranges that contain the present one
	blockOf := map[int]*block{}
	for i, p := range r.Peers {
		if p.Kind != Range {
			continue
		}
		for len(around) > 0 && !within(p.Prefix, r.Peers[around[len(around)-1]].Prefix) {
			around = around[:len(around)-1]
		}
		var outer *block
		if len(around) > 0 {
			outer = blockOf[around[len(around)-1]]
		}
		completesWorld := p.Prefix == allIPv6 && len(blocks) > 0 && blocks[0].name == allIPv4.String()
		switch {
		case has(i) && outer != nil:
			blockOf[i] = outer
		case has(i) && completesWorld:
			blockOf[i], blocks[0].name = blocks[0], "world"
		case has(i):
			blockOf[i] = &block{name: p.Name}
			blocks = append(blocks, blockOf[i])
		case outer != nil:
			outer.except = append(outer.except, p.Name)
		}
		around = append(around, i)
	}
	for _, b := range blocks {
		items += 1 + len(b.except)
		if b.except != nil {
			b.name += " (except " + phrase.List(b.except, limit) + ")"
		}
		names = append(names, b.name)
	}
	return names, items
}

// Server names the servers of a change. For a DNS name it leaves out the addresses if only some ranges are missing.
func (r *Result) Server(c Change, limit int) string {
	if c.Name == "" {
		return r.Describe(c.To, limit)
	}
	for i := range c.To.All() {
		if r.Peers[i].Prefix == allIPv4 {
			return "name " + c.Name
		}
	}
	return "name " + c.Name + " in " + r.Describe(c.To, limit)
}
