// Package upgrades finishes an upgrade when its time is over, and reports it in `varve status` (ADR 123).
//
// Until then, cluster/upgrade refuses what the previous release cannot read. An admin can finish the upgrade earlier.
//
// If an upgrade skips a release, dataplane/restart.go warns, and starts without connections (ADR 124). api/apilevel keeps clients away
// from the older agents (ADR 153).
package upgrades
