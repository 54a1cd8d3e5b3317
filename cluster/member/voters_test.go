package member

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// voting returns voters with the names a, b, c and so on, one for each zone.
func voting(zones ...string) (all []candidate) {
	for i, zone := range zones {
		all = append(all, candidate{id: string(rune('a' + i)), zone: zone, votes: true, heard: true})
	}
	return all
}

func TestElectorate(t *testing.T) {
	for name, c := range map[string]struct {
		wanted int
		all    []candidate
		want   string
	}{
		"one":                                   {3, []candidate{{id: "a"}}, "a"},
		"two: one votes, or both would have to": {3, []candidate{{id: "b", joined: 2}, {id: "a", joined: 1}}, "a"},
		"who votes keeps its vote":              {3, []candidate{{id: "b", joined: 2, votes: true}, {id: "a", joined: 1}}, "b"},
		"the oldest of four":                    {3, []candidate{{id: "d", joined: 9}, {id: "c", joined: 3}, {id: "a", joined: 4}, {id: "b", joined: 5}}, "a b c"},
		"apart by zone":                         {3, []candidate{{id: "a", zone: "x", votes: true}, {id: "b", zone: "x"}, {id: "c", zone: "y"}, {id: "d", zone: "z"}}, "a c d"},
		"who is gone gives way":                 {3, []candidate{{id: "a", votes: true}, {id: "b", votes: true, gone: true}, {id: "c", votes: true}, {id: "d"}}, "a c d"},
		"not if nobody can take the vote":       {3, []candidate{{id: "a", votes: true}, {id: "b", votes: true, gone: true}, {id: "c", votes: true}}, "a b c"},
		"a third zone gets a vote":              {3, append(voting("x", "x", "y"), candidate{id: "d", zone: "z", heard: true}), "a c d"},
		"two new zones get one each":            {3, append(voting("x", "x", "x"), candidate{id: "d", zone: "y", heard: true}, candidate{id: "e", zone: "y", heard: true}, candidate{id: "f", zone: "z", heard: true}), "a d f"},
		"the old voter leaves afterwards":       {3, voting("x", "x", "y", "z"), "a c d"},
		"not for a node that is silent":         {3, append(voting("x", "x", "y"), candidate{id: "d", zone: "z"}), "a b c"},
		"not for a node without a zone":         {3, append(voting("x", "x", "y"), candidate{id: "d", heard: true}), "a b c"},
		"not if nothing is gained":              {3, append(voting("x", "x", "y"), candidate{id: "d", zone: "y", heard: true}), "a b c"},
		"not while a voter is silent":           {3, []candidate{{id: "a", zone: "x", votes: true}, voting("x", "x")[1], voting("", "", "y")[2], {id: "d", zone: "z", heard: true}}, "a b c"},
		"of four voters, the silent one leaves": {3, append(voting("x", "x", "y", "z")[1:], candidate{id: "a", zone: "x", votes: true}), "b c d"},
		"five if there are five":                {5, []candidate{{id: "a"}, {id: "b"}, {id: "c"}, {id: "d"}, {id: "e"}}, "a b c d e"},
		"three if there are four":               {5, []candidate{{id: "a"}, {id: "b"}, {id: "c"}, {id: "d"}}, "a b c"},
	} {
		got := strings.Join(slices.Sorted(maps.Keys(chooseVoters(c.wanted, c.all))), " ")
		if got != c.want {
			t.Errorf("%s: %s vote, want %s", name, got, c.want)
		}
	}
}
