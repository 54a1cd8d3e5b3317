package l7

import (
	"maps"
	"os"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/policy"
)

// secretsInterval is how soon a request sees a changed secret.
const secretsInterval = time.Second

// secretRows are the rows whose rules name secrets. They are immutable.
type secretRows struct {
	rules map[uint64]*policy.L7Rules
	file  os.FileInfo // from which the values are; nil: there was none
	// incomplete says that the file lacks a secret. The agent is probably about to add it.
	incomplete bool
}

// compile reads the secrets, and adds the rows with their values. A file that cannot be read has none.
func (s *secretRows) compile(path string, rows map[uint64]*policy.L7Matcher) (err error) {
	if len(s.rules) == 0 {
		return nil
	}
	s.file, _ = os.Stat(path)           // nil if there is none
	values, _ := link.ReadSecrets(path) // the rules match nothing then, and the agent writes the file again
	for id, rules := range s.rules {
		for secret := range rules.Secrets() {
			_, known := values[secret]
			s.incomplete = s.incomplete || !known
		}
		rows[id], err = rules.ProxyMatcher(values)
		if err != nil {
			return err
		}
	}
	return nil
}

// followSecrets puts the rules in force with the newest values of their secrets.
func (j *judge) followSecrets() {
	before := j.rules.Load()
	if len(before.secrets.rules) == 0 {
		return
	}
	now := time.Now()
	if checked := j.secretsChecked.Load(); checked != nil && now.Sub(*checked) < secretsInterval && !before.secrets.incomplete {
		return
	}
	j.secretsChecked.Store(&now)
	file, _ := os.Stat(j.secretsPath) // nil if there is none
	if isSameFile(before.secrets.file, file) {
		return
	}
	j.reading.Lock()
	defer j.reading.Unlock()
	next := *j.rules.Load()
	next.rows, next.secrets = maps.Clone(next.rows), secretRows{rules: next.secrets.rules}
	if next.secrets.compile(j.secretsPath, next.rows) == nil { // the same rules have compiled before
		j.rules.Store(&next)
	}
}

func isSameFile(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime())
}
