// Package networking carries the packets of a node's containers. It prepares the host, the tunnel and the routes to other nodes, looks
// after SNAT, and lets local containers send from socket to socket. idle.go reports the settings that are on, but do not act.
package networking
