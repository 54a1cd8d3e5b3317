// Package probe finds out whether traffic is alive: through the proxies and services of this node, and to other nodes. A single
// lost probe means nothing, so a fault is reported only after several in a row.
// docs/adr/0070-probes-take-the-way-of-containers.md gives the reasons.
package probe
