// Package cilium compares varve's verdicts with the packets that a real Cilium has passed. See README.md.
package cilium
