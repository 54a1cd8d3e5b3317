package policytest

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// namesFile has the names on which FQDN patterns are tried. It is in the same folder as the
// patterns; without it, fqdnNames is used.
const namesFile = "fqdn-names.json"

//go:embed fqdn-names.json
var fqdnNames []byte

// judgePattern compares the names that an FQDN pattern matches with those that it must
// match.
func judgePattern(c *testCase, r *Result) error {
	selector, ok, err := parsePattern(c)
	if err != nil {
		return err
	}
	if c.Error != "" {
		if ok {
			return fmt.Errorf("the pattern is accepted as %s; it must be rejected: %s", selector, c.Error)
		}
		return nil
	}
	if !ok {
		return errors.New("the pattern is rejected; it must be accepted")
	}
	names, err := c.names()
	if err != nil {
		return err
	}
	var diff strings.Builder
	for _, name := range names {
		r.Verdicts++
		want, got := slices.Contains(c.Matches, name), selector.Matches(name)
		if want == got {
			continue
		}
		r.Wrong++
		if got {
			fmt.Fprintf(&diff, "matches %q and must not\n", name)
		} else {
			fmt.Fprintf(&diff, "does not match %q and must\n", name)
		}
	}
	r.Difference = diff.String()
	if r.Wrong > 0 {
		return fmt.Errorf("%d of %d names differ", r.Wrong, len(names))
	}
	return nil
}

// parsePattern parses the pattern of a case. ok is false if the pattern is rejected. The
// error means that the case itself is wrong.
func parsePattern(c *testCase) (selector policy.FQDNSelector, ok bool, err error) {
	name, pattern := c.Pattern, ""
	switch c.Kind {
	case "matchName":
	case "matchPattern":
		name, pattern = pattern, name
	default:
		return selector, false, fmt.Errorf("%w: kind %q is neither matchName nor matchPattern", ErrCase, c.Kind)
	}
	if want := c.SchemaOK; want != nil && *want != policy.CheckFQDNSchema(name, pattern) {
		return selector, false, fmt.Errorf("the schema of Cilium's custom resources accepts the pattern: %v; it must be %v", !*want, *want)
	}
	selector, err = policy.ParseFQDN(name, pattern)
	return selector, err == nil, nil
}

// names returns the names on which the pattern is tried. A case has a list of names, or
// only their number. The number selects a list of that length: beside the file, or in this
// package. Without either, the names are those that must match.
func (c *testCase) names() ([]string, error) {
	var names []string
	if json.Unmarshal(c.Names, &names) == nil {
		return names, nil
	}
	count := 0
	if err := json.Unmarshal(c.Names, &count); err != nil {
		return nil, fmt.Errorf("%w: names: neither a list nor a number", ErrCase)
	}
	path := filepath.Join(filepath.Dir(c.file), namesFile)
	beside, err := input.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, list := range [][]byte{beside, fqdnNames} {
		if len(list) == 0 {
			continue
		}
		if err := json.Unmarshal(list, &names); err != nil {
			return nil, fmt.Errorf("%w: file %s: %w", ErrCase, path, err)
		}
		if len(names) == count {
			return names, nil
		}
	}
	return c.Matches, nil
}
