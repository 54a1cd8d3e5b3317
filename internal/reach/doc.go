// Package reach answers `varve audit reach`: who could connect to whom in a period, and whether they did (ADR 173).
//
//  1. Query. query.go reads the words of a request once, and teams.go limits it.
//  2. Facts. walk.go replays the period. Meanwhile package timeline finds the rows, and gaps.go what the log cannot tell.
//     Each node then adds its flows (use.go). late.go adds the nodes that have lagged, as the leader has noted them (lag_leader.go).
//  3. Report. rows.go makes the API's rows, document.go adds what an auditor needs, and cmd*.go prints them.
//
// `varve assertion check` takes the same steps (assertions.go, ADR 174). assertions_monitor.go does so for each new change.
package reach
