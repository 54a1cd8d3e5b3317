// Package flows keeps the flow record of a node: who talked to whom, what the policy in
// force decided, by which row and rules, when first and last, and how often. It counts the
// events of the ring buffer in memory. Every few seconds it appends the counts to segment
// files, whose size and age are limited.
//
//	ring buffer --Observe--> counts in memory --every 5 s--> block --> segment file (the details)
//	                              |                                         |  every minute
//	                              +--> followers, at once                   +--> summary file
//
// A [Summary] is far smaller than its details, and is kept for longer (ADR 130).
//
// If the process is killed, the counts in memory are lost, at most 5 s. A crash of the
// machine also loses data that the kernel had not written to disk. The record lists such
// times as a Gap.
//
// # A dropped packet
//
// Every drop goes through drop() in bpf/include/report/event.h. It counts the packet by reason, and puts an event into the ring buffer.
// dataplane/events.go reads the event, and explain*.go adds workloads, rule and revision. internal/proxy hands it to
// `varve monitor` and to the flow record, from which `varve observe`, Hubble and the web UI read. It does the same with the proxy's
// logs of requests and DNS queries (ADR 83). internal/hubble counts all these flows, if that is switched on.
package flows
