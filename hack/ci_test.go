package hack

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestEachTestIsInOneSuite(t *testing.T) {
	r := newRepository(t)
	for _, folder := range []string{"test/a", "test/b", "c", "d"} {
		source := "package p\n\nimport \"testing\"\n"
		for _, name := range []string{"One", "OneMore", "Two"} {
			source += "\nfunc Test" + name + `(t *testing.T) { t.Run("case", func(*testing.T) { println("ran:` +
				path.Base(folder) + name + `") }) }` + "\n"
		}
		r.write(folder+"/p_test.go", source)
	}
	command := func(suite string) string {
		return `go test -v -vet=off -exec "$HACK/suite.sh ` + suite + ` $PWD/test" ./...`
	}
	r.write("test/gate.txt", "# a TestOneMore\na TestOne\n\na TestTwo\n")
	r.write("test/long.txt", "# d TestOne\nc TestOne\n")
	for suite, want := range map[string]string{
		"gate": "ran:cOneMore ran:cTwo ran:dOne ran:dOneMore ran:dTwo ran:aOne ran:aTwo",
		"long": "ran:cOne ran:aOneMore ran:bOne ran:bOneMore ran:bTwo",
	} {
		ran := regexp.MustCompile(`ran:\w+`).FindAllString(r.must(command(suite)), -1)
		if got := strings.Join(ran, " "); got != want {
			t.Errorf("%s: got %q, want %q", suite, got, want)
		}
	}
	r.write("test/gate.txt", "a TestOne TestRenamed\n")
	if out, err := r.run(command("gate")); err == nil || !strings.Contains(out, "has no test TestRenamed") {
		t.Errorf("a test that is gone: %v\n%s", err, out)
	}
}

// fakeMake records its targets. Those in $FAILS fail with a report of tests.
const fakeMake = `#!/bin/bash
printf '%s ' "$1" >>made
[[ " $FAILS " == *" $1 "* ]] || exit 0
printf 'a long log\n\nfailed:\n  TestOf-%s\n\n0 passed, 1 failed, 0 skipped\n' "$1"
exit 2
`

func TestStepsOfCI(t *testing.T) {
	const gate = "check-format check-modules check-api check-generated check-ui check-darwin demo self-test lint test"
	for _, tt := range []struct {
		command, made, ends string
		passes              bool
	}{
		{".ci/run", gate, `ci: passed in \d+ s`, true},
		{"FAILS=check-generated .ci/run", "check-format check-modules check-api check-generated",
			"repeat the step with: make check-generated", false},
		{"FAILS=test .ci/run", gate, "repeat the step with: make test FAILFAST=1", false},
		{".ci/full test-race bench", "test-race bench", `ci: passed in \d+ s`, true},
		{".ci/full test typo", "", "there is no step 'typo'.*", false},
		{
			"FAILS='test test-vm' .ci/full", gate + " test-long test-race test-crash bench test-vm test-guest",
			`(?s)ci: make test-guest.*TestOf-test\n.*TestOf-test-vm\n.*repeat with: .ci/full test test-vm`, false,
		},
	} {
		r := newRepository(t)
		r.write("bin/make", fakeMake)
		r.must("cp -r $HACK/../.ci . && touch made")
		out, err := r.run("PATH=$PWD/bin:$PATH " + tt.command)
		if (err == nil) != tt.passes || !regexp.MustCompile(tt.ends+`\n$`).MatchString(out) {
			t.Errorf("%s: %v, and the output must end with %q:\n%s", tt.command, err, tt.ends, out)
		}
		if made := strings.TrimSpace(r.must("cat made")); made != tt.made {
			t.Errorf("%s made %q, want %q", tt.command, made, tt.made)
		}
	}
}

// fakeGo has one package for each of the gate's calls of go test. The one in $FAILS fails.
const fakeGo = `#!/bin/bash
case $1 in
list) printf 'github.com/varve-net/varve/%s\n' fsm fsm/below test/dns ;;
run) cat ;;
test)
	for name in fsm fsm/below test/dns; do
		[[ "$* " == *"/$name "* ]] || continue
		echo "ran:$name"
		[[ $FAILS != "$name" ]] || exit 1
	done ;;
esac
`

func TestGateRunsEachPackageOnce(t *testing.T) {
	r := newRepository(t)
	r.write("bin/go", fakeGo)
	r.write("test/gate.txt", "dns TestOne\n")
	r.write("test/long.txt", "")
	for _, fails := range []string{"", "fsm", "fsm/below", "test/dns"} {
		// The make that started this test has put its own variables into the environment.
		out, err := r.run(
			"env -i PATH=$PWD/bin:$PATH FAILS=" + fails + " make -f $HACK/../Makefile -o deps-test -o vet -o test-programs test BIN=$PWD",
		)
		ran := strings.Join(regexp.MustCompile(`ran:\S+`).FindAllString(out, -1), " ")
		if (err == nil) != (fails == "") || ran != "ran:test/dns ran:fsm/below ran:fsm" {
			t.Errorf("with a failure in %q: %v\n%s", fails, err, out)
		}
	}
}
