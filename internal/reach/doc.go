// Package reach answers `varve audit reach`: who could connect to whom in a period, and whether they did (ADR 173).
//
//  1. Query. query.go reads the words of a request once.
//  2. Facts. walk.go replays the period. Meanwhile package timeline finds the rows, and gaps.go what the log cannot tell.
//     Each node then adds its flows (use.go), and when it enforced the changes that closed rows (late.go).
//  3. Report. rows.go makes the API's rows, and cmd*.go prints them.
package reach
