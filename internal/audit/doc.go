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
// Each step uses only the results of those before it (ADR 145).
//
//  1. Query. auditcmd/audit_why.go sends the words to api_why.go, which parses each end once into a peerref.Name.
//  2. Facts. Investigate gets the verdict (verdict.Reach), its last change (search.go), the flows and probes (evidence*.go), the causes and
//     remedies (diagnosis.go, remedy.go), and the nearest miss (verdict/nearest.go). Each gives findings: a kind with fields, and no
//     sentence.
//  3. Rank. answer*.go adds the findings for the first line, the causes and the remedies. finding.Rank orders all, and chooses
//     those of the short answer. For a team, internal/login/redact/finding.go takes out foreign fields, and this step runs again.
//  4. Text. verdict/finding has one sentence for each kind, and finding.Lines lays them out for the CLI. The web UI and the events of
//     pods (dropevents*.go) show the same sentences.
//
// If varve cannot see something, the response says so, and internal/kit/cli/conclude makes the exit code from that (ADR 146).
package audit
