//go:build linux

package cilium

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// measurements is the folder with the data. README.md describes its files.
const measurements = "testdata/1.19.4"

type object = *unstructured.Unstructured

// probe is an attempt to connect. Port is the type for ICMP.
type probe struct {
	From     string     `json:"from"` // an address, or node:NAME
	To       netip.Addr `json:"to"`
	Protocol uint8      `json:"protocol"`
	Port     uint16     `json:"port"`
}

// String returns the probe for a test's message.
func (p probe) String() string {
	return fmt.Sprintf("%s to %s, protocol %d, port %d", p.From, p.To, p.Protocol, p.Port)
}

// policySet is a set of policies, and what Cilium has done under it.
type policySet struct {
	Name    string   `json:"name"`
	Objects []object `json:"objects"`
	// RefusedBy is "API server" or "agent" if that has refused one of the objects.
	RefusedBy string `json:"refusedBy"`
	// Answered has a character for each probe: 1 if it got an answer, else 0. It is empty if the API server refused the set.
	Answered string `json:"answered"`
}

// passed reports whether the probe with an index got an answer.
func (s policySet) passed(index int) bool { return s.Answered[index] == '1' }

// readLines decodes a file of measurements that has a JSON value on each line.
func readLines[T any](t *testing.T, name string) (all []T) {
	t.Helper()
	file, err := os.Open(filepath.Join(measurements, name))
	must(t, err)
	defer file.Close()
	var text io.Reader = file
	if strings.HasSuffix(name, ".gz") {
		text, err = gzip.NewReader(file)
		must(t, err)
	}
	lines := json.NewDecoder(text)
	lines.DisallowUnknownFields()
	for lines.More() {
		var value T
		must(t, lines.Decode(&value))
		all = append(all, value)
	}
	return all
}

// readDifferences returns, for each set with other packets than under Cilium, the rows of the table of differences.
func readDifferences(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(measurements, "differences.txt"))
	must(t, err)
	rows := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) > 0 && words[0] != "#" {
			rows[words[0]] = words[1:]
		}
	}
	return rows
}

func must(t *testing.T, err error) {
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}
