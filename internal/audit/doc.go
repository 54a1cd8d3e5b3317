// Package audit answers questions about the past. Could one party reach another at some
// revision? Which row, rule and events decided that? When did the answer last change? What
// happened between two moments? Which recorded flows would have another verdict under other
// policies? All verdicts follow from the records of the log alone. So an agent answers over
// its API with the same code that reads a directory or an export offline.
//
// A query between two endpoints computes only their namespaces (ADR 118). [Auditor.Investigate] adds the evidence of flows (ADR 136).
// The flags --at and --log use the same code (docs/log/audit.md).
//
// # The steps of `varve audit why`
//
// Each step uses only the results of those before it (ADR 167).
//
//  1. Query. [ParseQuery] reads the words of a request once.
//  2. Facts. Only this step reads anything. Investigate gets the verdict (verdict.Reach), its last change (search.go), the flows
//     and probes (evidence*.go), the causes and remedies (diagnosis.go, remedy.go), and the nearest miss (verdict/nearest.go).
//     states.Reader.Judge adds what the nodes know beside the log.
//  3. Report. answer*.go makes a finding.Report of them, and fills the response from it. For a team, internal/login/redact takes
//     out foreign fields, and this step runs again.
//
// The command prints that report, and exits with its code. The web UI and the events of pods (dropevents*.go) show the same
// findings.
package audit
