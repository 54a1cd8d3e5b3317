// Package wire parses and writes DNS messages, as far as a forwarder needs it. It checks the whole message,
// but returns only the question, the EDNS settings, and the addresses of the name in the question.
//
// The functions do not allocate after their buffers have grown, and never panic. They return names in
// presentation format (RFC 1035, section 5.1, with the escapes of miekg/dns), in lower case, with a final
// dot. A test compares the package with github.com/miekg/dns.
package wire
