package policytest

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

// Each case of a file is counted once, and one that does not pass has its line and its reason.
func FuzzCases(f *testing.F) {
	var indented bytes.Buffer
	if err := json.Indent(&indented, []byte(smallCase), "", " "); err != nil {
		f.Fatal(err)
	}
	f.Add(smallCase + "\n\nnot JSON\n")
	f.Add(indented.String() + "\n{}")
	f.Fuzz(func(t *testing.T, text string) {
		name := write(t, text)
		r, err := Run(t.Context(), []string{name}, Options{})
		if err != nil {
			if !strings.Contains(err.Error(), name) {
				t.Errorf("the error names no file: %v", err)
			}
			return
		}
		if r.Cases != len(r.Results) || r.Cases != r.Passed+r.Failed+r.Refused {
			t.Errorf("%+v", r)
		}
		for _, c := range r.Results {
			unexplained := c.Outcome != Pass && c.Reason+c.Difference == ""
			if c.Line < 1 || c.Line > 1+strings.Count(text, "\n") || unexplained {
				t.Errorf("%+v", c)
			}
		}
	})
}
