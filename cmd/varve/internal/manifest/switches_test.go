package manifest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// checkLine matches a call of check in a round of test/kube/switches. Its first argument lists values of the chart.
var checkLine = regexp.MustCompile(`(?m)^\s*(?:PATIENCE=\d+ )?check ([\w.,]+) `)

// A correct argument does not prove that a value works: the agent's pod has other namespaces, mounts and rights than a bare agent.
func TestEveryValueActsInTheCluster(t *testing.T) {
	const kube = repository + "test/kube/"
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	_, values, err := describe(chartValues())
	if err != nil {
		t.Fatal(err)
	}
	rounds, err := filepath.Glob(kube + "rounds/[0-9][0-9]-*")
	if err != nil {
		t.Fatal(err)
	}
	named := map[string]string{} // a file for each value
	for _, round := range rounds {
		for _, match := range checkLine.FindAllStringSubmatch(read(round), -1) {
			for value := range strings.SplitSeq(match[1], ",") {
				named[value] = round
			}
		}
	}
	for line := range strings.Lines(read(kube + "elsewhere.txt")) {
		words := strings.Fields(line)
		switch {
		case len(words) == 0 || words[0] == "#":
			continue
		case len(words) == 1:
			t.Errorf("elsewhere.txt: %s has no reason", words[0])
		case named[words[0]] != "":
			t.Errorf("elsewhere.txt: %s is in %s already; remove the line", words[0], named[words[0]])
		}
		named[words[0]] = kube + "elsewhere.txt"
	}
	for value, file := range named {
		if _, ok := values[value]; !ok {
			t.Errorf("%s: the chart has no value %s", file, value)
		}
	}
	for value := range values {
		if named[value] == "" {
			t.Errorf("%s has never acted in the test cluster; add a check to test/kube/rounds, or the reason to test/kube/elsewhere.txt", value)
		}
	}
}
