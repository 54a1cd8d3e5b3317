// Package policytest runs test cases for policies. Each case has a small cluster, its
// policies, and the verdict that every connection must get. It needs no real cluster: the
// objects become events of a log in memory, and the tables are computed from that log's
// state. Then an engine gives every verdict.
//
// The format is one JSON object on each line; files may be gzipped. README.md describes it.
//
// This runs the cases of one file:
//
//	report, err := policytest.Run(context.Background(), []string{"testdata/example/db.jsonl"}, policytest.Options{})
//	for _, result := range report.Results {
//		fmt.Println(result.Case, result.Outcome)
//	}
package policytest

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// ErrCase: a line is not a test case, or its parts contradict each other.
var ErrCase = errors.New("not a policy test case")

// testCase is one line of a file.
type testCase struct {
	ID         string                       `json:"id"`
	Desc       string                       `json:"desc"`
	Namespaces map[string]map[string]string `json:"namespaces"`
	Pods       []pod                        `json:"pods"`
	Externals  []netip.Addr                 `json:"externals"`
	Entities   []string                     `json:"entities"`
	Policies   []json.RawMessage            `json:"policies"`
	Probes     []probe                      `json:"probes"`
	Truth      [][]string                   `json:"truth"`
	// TruthCilium has Cilium's verdicts if they differ. It is used instead of Truth,
	// because varve, like Cilium, does not select pods by an ipBlock that contains their
	// addresses.
	TruthCilium [][]string `json:"truth_cilium"`
	Error       string     `json:"error"`

	// These fields belong to files of FQDN patterns. An empty pattern is a pattern, too.
	Kind     string          `json:"kind"`
	Pattern  string          `json:"pattern"`
	SchemaOK *bool           `json:"crd_pattern_ok"`
	Names    json.RawMessage `json:"names"`
	Matches  []string        `json:"matches"`

	file string
	line int
}

type pod struct {
	Namespace      string            `json:"ns"`
	Name           string            `json:"name"`
	Labels         map[string]string `json:"labels"`
	IP             netip.Addr        `json:"ip"`
	ServiceAccount string            `json:"sa"`
	Ports          []podPort         `json:"ports"`
}

type podPort struct {
	Name  string `json:"name"`
	Port  uint32 `json:"port"`
	Proto string `json:"proto"`
}

// probe is a destination port; for ICMP it is the type.
type probe struct {
	Port  uint16 `json:"port"`
	Proto string `json:"proto"`
}

func (p probe) String() string { return fmt.Sprintf("%d/%s", p.Port, p.Proto) }

var protocols = map[string]uint8{
	"": policy.ProtoTCP, "TCP": policy.ProtoTCP, "UDP": policy.ProtoUDP, "SCTP": policy.ProtoSCTP,
	"ICMP": policy.ProtoICMP, "ICMPV6": policy.ProtoICMPv6,
}

func protocol(name string) (uint8, error) {
	p, ok := protocols[strings.ToUpper(name)]
	if !ok {
		return 0, fmt.Errorf("%w: protocol %q is not TCP, UDP, SCTP, ICMP or ICMPv6", ErrCase, name)
	}
	return p, nil
}

var entities = map[string]uint32{
	"host": abi.IdentityHost, "unmanaged": abi.IdentityUnmanaged, "health": abi.IdentityHealth,
	"init": abi.IdentityInit, "remote-node": abi.IdentityRemoteNode,
	"kube-apiserver": abi.IdentityKubeAPIServer, "ingress": abi.IdentityIngress,
}

// name returns the case's name in reports.
func (c *testCase) name() string {
	switch {
	case c.ID != "":
		return c.ID
	case c.Kind != "":
		return fmt.Sprintf("%s %q", c.Kind, c.Pattern)
	}
	return fmt.Sprintf("%s:%d", c.file, c.line)
}

// endpoints returns the parties of the case, in the order of the truth matrices.
func (c *testCase) endpoints() []string {
	var names []string
	for _, p := range c.Pods {
		names = append(names, p.Namespace+"/"+p.Name)
	}
	for _, a := range c.Externals {
		names = append(names, a.String())
	}
	return append(names, c.Entities...)
}

// truth returns the matrices of expected verdicts, after checking their size.
func (c *testCase) truth() ([][]string, error) {
	t, field := c.Truth, "truth"
	if len(c.TruthCilium) > 0 {
		t, field = c.TruthCilium, "truth_cilium"
	}
	n := len(c.Pods) + len(c.Externals) + len(c.Entities)
	if len(t) != len(c.Probes) {
		return nil, fmt.Errorf("%w: %s has %d matrices for %d probes", ErrCase, field, len(t), len(c.Probes))
	}
	for i, matrix := range t {
		if len(matrix) != n {
			return nil, fmt.Errorf("%w: %s[%d] has %d rows for %d endpoints", ErrCase, field, i, len(matrix), n)
		}
		for j, row := range matrix {
			if len(row) != n || strings.Trim(row, ".0123") != "" {
				return nil, fmt.Errorf("%w: %s[%d][%d] is %q, want %d characters of . 0 1 2 3", ErrCase, field, i, j, row, n)
			}
		}
	}
	return t, nil
}

// readFile yields the cases of a file. For a line that is not JSON, it yields an error and
// continues.
func readFile(name string, yield func(testCase, error)) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	in := bufio.NewReader(f)
	if magic, err := in.Peek(2); err == nil && bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		z, err := gzip.NewReader(in)
		if err != nil {
			return fmt.Errorf("file %s: %w", name, err)
		}
		in = bufio.NewReader(z)
	}
	cases := bufio.NewScanner(input.Stream(in))
	cases.Buffer(nil, input.MaxBytes)
	cases.Split(splitCases)
	line := 1
	for ; cases.Scan(); line += bytes.Count(cases.Bytes(), []byte("\n")) {
		b := cases.Bytes()
		if len(bytes.TrimSpace(b)) > 0 {
			c := testCase{}
			e := json.Unmarshal(b, &c)
			if e == nil && c.Kind == "" && c.Policies == nil {
				e = errors.New("the case has neither policies nor an FQDN pattern")
			}
			if e != nil {
				e = fmt.Errorf("%w: %w", ErrCase, e)
			}
			c.file, c.line = name, line
			yield(c, e)
		}
	}
	if err := cases.Err(); errors.Is(err, bufio.ErrTooLong) {
		return fmt.Errorf("file %s, line %d: a case of over %d MiB; split the case", name, line, input.MaxBytes>>20)
	} else if err != nil {
		return fmt.Errorf("file %s, line %d: %w", name, line, err)
	}
	return nil
}

// splitCases is a [bufio.SplitFunc]. A case is one line; or, as jq prints it, the lines from one with only { to the next
// that begins with }.
func splitCases(data []byte, atEOF bool) (advance int, token []byte, err error) {
	indented := bytes.HasPrefix(data, []byte("{\n")) || bytes.HasPrefix(data, []byte("{\r\n"))
	for line := range bytes.Lines(data) {
		advance += len(line)
		if line[len(line)-1] == '\n' && (!indented || line[0] == '}') {
			return advance, data[:advance], nil
		}
	}
	if atEOF && len(data) > 0 {
		return len(data), data, nil
	}
	return 0, nil, nil
}
