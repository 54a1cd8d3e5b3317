package epoch

import (
	"context"
	"errors"
	"testing"
	"time"
)

// owned is a registry of one cluster.
type owned struct {
	registry
	owner Owner
}

func (o owned) Owner(context.Context) (Owner, error) { return o.owner, nil }

func TestToWhichClusterALogBelongs(t *testing.T) {
	created := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		stored Owner
		token  string
		want   bool
	}{
		"the same cluster":                       {Owner{UID: "new"}, "other", true},
		"a former cluster, with its Secret":      {Owner{UID: "old"}, "own", false},
		"a log that has followed no cluster":     {Owner{}, "other", true},
		"a release's log, begun in this cluster": {Owner{Created: created.Add(time.Second)}, "", true},
		"a release's log, older than it":         {Owner{Created: created.Add(-time.Second)}, "", false},
		"the same, with a wrong clock":           {Owner{Created: created.Add(-time.Second)}, "own", true},
	} {
		dir := t.TempDir()
		err := c.stored.Save(dir)
		stored, found, loadErr := LoadOwner(dir)
		r := owned{registry{simCluster: &simCluster{calm: true, record: Record{Token: c.token}}}, Owner{"new", created}}
		_, belongs, checkErr := stored.Check(t.Context(), r, func(token string) bool { return token == "own" })
		if err = errors.Join(err, loadErr, checkErr); err != nil || !found || belongs != c.want {
			t.Errorf("%s: belongs %t, found %t, %v", name, belongs, found, err)
		}
	}
}

// Any node can write the record. So it stops a node only if the control plane has the other log.
func TestAnotherLogOfTheSameEpoch(t *testing.T) {
	own := []Voter{{Name: "b", ID: "b1"}}
	for name, c := range map[string]struct {
		authority string // of the control plane's node a
		voters    []Voter
		want      bool
	}{
		"the control plane has it": {"other", []Voter{{Name: "a", ID: "a1"}}, true},
		"a worker has made it up":  {"own", []Voter{{Name: "a", ID: "a1"}}, false},
		"its voters are gone":      {"other", []Voter{{Name: "a", ID: "a0"}}, false},
		"a rotation of the CA":     {"other", own, false},
	} {
		w := &simCluster{calm: true, control: true, record: Record{Token: "other", Voters: c.voters}, machines: map[string]*Machine{
			"a": {Name: "a", Mark: &Mark{ID: "a1", Authority: c.authority}}, "b": {Name: "b"},
		}}
		watcher := Watcher{Registry: registry{w, "b"}, Node: "b", Pin: func(token string) string { return token }}
		_, err := watcher.Step(t.Context(), Self{ID: "b1", Authority: "own", Voters: own, Votes: true, HasLeader: true}, time.Now())
		if err == nil || errors.Is(err, ErrForeign) != c.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}
