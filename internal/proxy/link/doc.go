// Package link is the interface between the agent and the DNS proxy of a node. They are two processes, and
// each works without the other.
//
//	agent                                              proxy
//	-----                                              -----
//	writes the rules file  ---- durable, atomic ---->  reads it at start
//	Load (with the rules), Seed, Changes -- socket ->  serves them (Proxy)
//	writes endpoints, ipcache, classes, policy ----->  reads these maps as the kernel does
//	reads the map `fqdn`  <--------------------------  writes it, and `proxy`; nobody else does
//	log: dns-changed  <------------------------------  opened and closed addresses
//
// # How packets reach the proxy
//
// A policy row with abi.PolicyDNS allows DNS questions, not all packets. The BPF programs pass these packets
// to the proxy's sockets, with the mark abi.MarkToProxy. If there are no such sockets, they drop the packets
// (abi.ProxyMissing). The proxy's own sockets have the mark abi.MarkFromProxy. Setting it needs
// CAP_NET_ADMIN, so containers cannot use it:
//
//   - listeners: one port, written to the map `proxy`, for UDP and TCP; the wildcard
//     address of each family (IPv6 with V6ONLY); IP_TRANSPARENT or IPV6_TRANSPARENT.
//     Each endpoint with rules has such sockets of its own, bound to abi.ProxyAddress.
//   - answers to a container: sent from the address and port of the server that the
//     container asked, with the mark on the packet.
//   - questions to a server: sent from the container's address and a port that the host
//     chooses. The socket is connected, and has the mark and IP_TRANSPARENT. The programs
//     find it only by the addresses and ports of the answer, and keep no other state. So
//     the container may use the same port itself.
//
// # Which names a container may ask for
//
// The proxy finds the rules for a question like the BPF programs do (bpf/README.md): the endpoint by the source
// address (ipcache, its ifindex, endpoints), the class of the server, then the row of that class and the row of
// abi.ClassAny; if neither allows and the server is in the world, the rows of the live pairs in `fqdn`. An allowing
// row with abi.PolicyDNS allows the names of its set in Rules.Rows; if it is not listed there, it allows none. Any
// other allowing row allows every name. A denying row refuses all names. If no row matches, all names are refused,
// unless the direction enforces no policy.
//
// # What an answer opens
//
// When endpoint E gets an answer for name N, the proxy writes a row (E, address) to `fqdn` for each address. The row
// has every class in Rules.Classes that belongs to an egress table of E and whose set matches N. A row has room for
// abi.FQDNPairs classes; further classes are left out and counted. The proxy sends the answer when the rows are in
// the map and the record would survive a kill. The journal on disk gets the record a moment later.
package link
