// Package dataplane makes the kernel match the desired tables. It writes the BPF maps in an
// order that never lets a forbidden packet pass (Syncer), creates and removes the
// containers' interfaces, and reads the events of the programs.
//
// Each subject is a package below internal, and [Dataplane] forwards to it:
//
//   - iface: containers' interfaces; uplink: the interfaces to other machines
//   - overlay: the tunnel and the routes to other nodes; xfrm: IPsec
//   - conntrack: connections and NAT; sockmap: data from socket to socket
//   - hostnet: the host's addresses, routes and sysctls; firewall: its rules of netfilter
//
// They share the node's namespace and programs (kernel). They reach Linux through netspace, bpfmap and sockdiag.
//
// If an address gets another endpoint, vacated.go notes it. internal/conntrack/end.go then removes its flows on every node, before the
// new interface is up.
package dataplane
