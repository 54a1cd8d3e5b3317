// Package trust decides who belongs to a cluster. An Authority issues certificates, a Token
// lets a machine ask for its first certificate, and Credentials are a certificate with its
// key, for TLS.
//
// A program that calls an agent needs only [Open], or [Parse] for a credential in memory. The other names are for nodes.
//
// A certificate contains only an id. The log says to whom the id belongs, and which role the holder has. So one event
// changes or ends a role, and strangers who look at a certificate learn neither names nor roles. This package opens no
// connection.
//
// This opens the file of `varve certificate create`, for api.WithCredentials:
//
//	credentials, err := trust.Open(path)
//	fmt.Println("calls as", credentials.ID())
package trust

// Port is the default port of a node, for other nodes and for remote clients.
const Port = "4747"
