package main

import "github.com/varve-net/varve/internal/testkit/testbin"

// releaseRow is the release with which some sections compare the binary.
const releaseCommit, releaseRow = "13108a6c", "varve 13108a6c"

// ofRelease returns the same plan for the binary of that release.
func (p *plan) ofRelease() (*plan, error) {
	old := *p
	var err error
	old.varve, err = testbin.BuildRelease(releaseCommit)
	return &old, err
}
