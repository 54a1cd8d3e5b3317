package audit

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
)

// No query makes the expressions match in a way that none of the found ones does.
func TestEachQueryHasAFoundOne(t *testing.T) {
	t.Parallel()
	pool := []string{
		`/a`, `/a(\?.*)?`, `/a\?x=\d+`, `/a\?.*\bx\b.*`, `(?i)/A\?X=1`, `[^&]*`, `/a\?é+`, `.*1$`, `/b.*`, `/a.?`, `/a\?(x|=){2,3}`,
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 60 {
		expressions := []string{pool[r.IntN(len(pool))], pool[r.IntN(len(pool))], pool[r.IntN(len(pool))]}
		var whole []*regexp.Regexp
		for _, text := range expressions {
			whole = append(whole, regexp.MustCompile(`\A(?:`+text+`)\z`))
		}
		result := func(query string) string {
			return fmt.Sprint(whole[0].MatchString("/a"+query), whole[1].MatchString("/a"+query), whole[2].MatchString("/a"+query))
		}
		f, err := newQueryFinder(expressions)
		if err != nil {
			t.Fatal(err)
		}
		found := map[string]bool{}
		for _, query := range f.After("/a") {
			if found[result(query)] {
				t.Errorf("%q: %q is not needed", expressions, query)
			}
			found[result(query)] = true
		}
		for range 500 {
			query := "?"
			for range r.IntN(5) {
				query += string([]rune("xX=1&é")[r.IntN(6)])
			}
			if !found[result(query)] {
				t.Fatalf("%q: nothing in %q is like %q", expressions, f.After("/a"), query)
			}
		}
	}
}

func TestQueriesOfTooComplexPaths(t *testing.T) {
	t.Parallel()
	f, err := newQueryFinder([]string{`.*a.{12}`})
	if err != nil {
		t.Fatal(err)
	}
	if got := f.After("/"); got != nil {
		t.Errorf("got %q, want no result", got)
	}
}
