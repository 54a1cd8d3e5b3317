// Package epoch lets a cluster go on after it has lost its voters. Each such recovery begins an epoch, with one log.
// docs/adr/0071-kubernetes-proves-that-voters-are-gone.md gives the reasons.
package epoch
