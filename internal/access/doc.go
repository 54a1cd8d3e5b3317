// Package access gives people and machines access to a cluster: certificates, tokens, saved servers, and the groups that may use the
// socket.
package access
