package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// flagsOfOthers are the flags of other programs that the manual names by themselves.
var flagsOfOthers = []string{
	"disable-kube-proxy", "flannel-backend", "network", "no-hooks", "reset-values", "reuse-values", "set", "skip-phases",
}

// mistakes are the examples that show how varve refuses something.
var mistakes = []string{`varve certificate create oops --policies-in ""; echo $?`}

// Each command line of the help and the manual passes the real parsers.
func TestExamples(t *testing.T) {
	snippets := append(snippetsOfHelp(), snippetsOfManual(t)...)
	s := newSandbox(t)
	seen := map[snippet]bool{}
	for _, example := range snippets {
		key := snippet{code: example.code, inProse: example.inProse}
		if seen[key] {
			continue
		}
		seen[key] = true
		err := s.checkSnippet(example)
		if (err != nil) != slices.Contains(mistakes, strings.TrimSpace(example.code)) {
			t.Errorf("%s: %v", example.place, err)
		}
	}
}

// The check reaches each kind of parser.
func TestWrongExamplesFail(t *testing.T) {
	s := newSandbox(t)
	for code, want := range map[string]string{
		"varve policy lisst":                                 "unknown command",
		"varve policy list --since 1h":                       "unknown flag",
		"varve policy get":                                   "give one",
		"varve policy get 'web":                              "quote",
		"varve audit why --from a --to b":                    "required flag",
		"varve audit why --from a --to b --port 80/tpc":      "tpc",
		"varve policy verdict --from a --to b --port 99999":  "99999",
		"varve audit diff 4711 yesterday":                    "yesterday",
		"varve log read --kind policy-sett --since 4711":     "policy-sett",
		"varve observe --server 192.0.2.1 --ip 10.0.0.0/33":  "/33",
		"varve fqdn log --verdict DROPPED":                   "--verdict",
		"varve endpoint add a --netns a --labels 'app=a b'":  "a b",
		"varve node add-range n2 10.0.0.0":                   "10.0.0.0",
		"VARVE_VOTERS=4 varve agent":                         "voters: 4",
		"varve agent --config - <<E\nmtu: 1\nE":              "mtu: 1",
		"varve dns-proxy --tofqdns-endpoint-max-ip-total -1": "total: -1",
		"--at 3pm":                 "3pm",
		"--history-max-bytes 10gb": "10gb",
		"--dns-proxy outside":      "outside",
		"--no-such-flag":           "no command has",
	} {
		err := s.checkSnippet(snippet{code: code, inProse: strings.HasPrefix(code, "--")})
		if !strings.Contains(fmt.Sprint(errors.Unwrap(err)), want) {
			t.Errorf("%s: %v; want an error with %q", code, err, want)
		}
	}
}

// checkSnippet returns the first error in a snippet, after the call that has it.
func (s *sandbox) checkSnippet(example snippet) error {
	calls, err := callsIn(example.code)
	if err != nil {
		return fmt.Errorf("%s: %w", example.code, err)
	}
	for _, c := range calls {
		line := strings.Join(c.Args, " ")
		if strings.HasPrefix(line, "cluster corrections enable NAME") {
			c.Args[3] = "exact-peers"
		}
		for i, arg := range c.Args {
			c.Args[i] = fillPlaceholders(arg)
		}
		dots := slices.Index(c.Args, "...")
		if dots >= 0 {
			c.Args = c.Args[:dots]
		}
		if strings.HasPrefix(example.code, "--") {
			err = s.checkFlags(c.Args)
		} else {
			err = s.check(c, example.inProse || dots >= 0)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", line, err)
		}
	}
	return nil
}

// checkFlags returns nil if some command takes the flags.
func (s *sandbox) checkFlags(flags []string) error {
	name, _, _ := strings.Cut(strings.TrimLeft(flags[0], "-"), "=")
	namesNoFlag := name == "" || strings.HasSuffix(name, "*")
	if namesNoFlag || name == "help" || slices.Contains(flagsOfOthers, name) {
		return nil
	}
	if _, plugin := newPlugin(nil, io.Discard, io.Discard); s.root.Flag(name) == nil && plugin.Flag(name) != nil {
		return nil
	}
	err := errors.New("no command has this flag")
	everyCommand(s.root, func(cmd *cobra.Command) {
		// These two have the agent's flags, but do not run in the sandbox.
		outsideSandbox := cmd.Name() == "doctor" || commandName(cmd) == "cluster create"
		if err != nil && cmd.Flag(name) != nil && !outsideSandbox {
			err = s.check(call{Args: append(strings.Fields(cmd.CommandPath())[1:], flags...)}, true)
		}
	})
	return err
}
