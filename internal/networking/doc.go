// Package networking is the feature that carries the packets of a node's containers. hostsetup prepares the host, and overlay the
// tunnel and the routes to other nodes. masq and nat look after SNAT, and sockops lets local containers send from socket to socket.
// idle reports the settings that are on, but do not act.
package networking
