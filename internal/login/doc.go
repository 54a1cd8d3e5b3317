// Package login lets users of Kubernetes log in to an agent or a recorder, which never sees their credentials (ADR 138).
//
//  1. The client makes a secret, and sends its hash. The server answers with a name that binds the hash and the time.
//  2. The client creates a CertificateSigningRequest with that name. The API server writes the user into it.
//  3. The client sends name and secret. The server takes the request, and asks RBAC what that user may see.
//
// The secret is then a bearer token for [Lifetime], counted from step 1. The client repeats all steps while it runs.
//
// A team gets a tenant.Limit, and package redact builds its responses. internal/audit asks in the same way for the
// events of pods.
package login
