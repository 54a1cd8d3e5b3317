package mark

// This file has the question with which the agent probes the DNS proxy.

// DNSProbeQuery asks for the A record of probe.varve.invalid, which no server knows (RFC 6761 section 6.4). If the client
// is no endpoint, the proxy refuses exactly this message, and records nothing.
const DNSProbeQuery = "\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00" + "\x05probe\x05varve\x07invalid\x00" + "\x00\x01\x00\x01"
