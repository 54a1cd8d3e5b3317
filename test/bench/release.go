package main

import (
	"strings"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// Some sections compare the binary with a release: most with releaseRow, those about memory with lastReleaseRow.
const releaseRow, lastReleaseRow = "varve 13108a6c", "varve 560ccace"

// ofRelease returns the same plan for the binary of one of those rows.
func (p *plan) ofRelease(row string) (*plan, error) {
	old := *p
	var err error
	old.varve, err = testbin.BuildRelease(strings.TrimPrefix(row, "varve "))
	return &old, err
}
