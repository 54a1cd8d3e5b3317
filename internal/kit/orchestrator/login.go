package orchestrator

import "context"

// LoginProvider is an orchestrator whose users can log in.
type LoginProvider interface {
	Logins() (LoginCluster, error)
}

// LoginCluster is the API server, as a login needs it. Its methods are called concurrently.
type LoginCluster interface {
	// Take deletes the CertificateSigningRequest with a name, and returns who has created it.
	Take(ctx context.Context, name string) (User, error)
	// MayGet reports whether a user may get a resource of varve's API group in a namespace, or with "" in all.
	MayGet(ctx context.Context, u User, resource, namespace string) (bool, error)
	// Namespaces returns when each namespace was created, in Unix nanoseconds.
	Namespaces(ctx context.Context) (map[string]int64, error)
}

// User is a user as the API server has authenticated it.
type User struct {
	Name   string              `json:"username"`
	UID    string              `json:"uid"`
	Groups []string            `json:"groups"`
	Extra  map[string][]string `json:"extra"`
}
