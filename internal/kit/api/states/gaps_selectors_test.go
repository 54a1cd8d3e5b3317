package states

import (
	"encoding/json"
	"testing"
)

func TestOnlyAPlainSelectorExcludes(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"app": "db", "tier": "back", "projectcalico.org/namespace": "shop"}
	for text, want := range map[string]bool{
		`null`: true, `""`: true, `"all()"`: true, `{}`: true,
		`"app == 'db'"`:            true,
		`"app == \"web\""`:         false,
		`"app != 'db'"`:            false,
		`"role != 'db'"`:           true,
		`"has(app) && !has(tier)"`: false,
		`"app == 'web' || tier in {'back', 'front'}"`: true,
		`"app not in {'db'}"`:                         false,
		`"app == 'db' || has(x) && app == 'web'"`:     true,
		`"!(app == 'web' && has(x))"`:                 true,
		`"app starts with 'x'"`:                       true,
		`"app != 'a && app == b'"`:                    true,
		`"projectcalico.org/namespace == 'mail'"`:     false,
		`"projectcalico.org/serviceaccount == 'a'"`:   true,
		`"pod-template-hash == 'a'"`:                  true,
		`"app.kubernetes.io/name == 'a'"`:             false,
		`{"matchLabels": {"app": "web"}}`:             false,
		`{"matchLabels": {"app": "db"}}`:              true,

		`{"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["db"]}]}`: false,
		`{"matchExpressions": [{"key": "gpu", "operator": "DoesNotExist"}]}`:            true,
	} {
		var selector any
		if err := json.Unmarshal([]byte(text), &selector); err != nil {
			t.Fatal(text, err)
		}
		if got := mayMatch(selector, labels); got != want {
			t.Errorf("%s may match: %t, want %t", text, got, want)
		}
	}
}
