package login

import (
	"errors"
	"time"

	"github.com/varve-net/varve/internal/kit/tenant"
)

// Signer is the signerName of a login's CertificateSigningRequest. Nobody signs it.
const Signer = "varve.net/login"

// Port is the port in the pod to which users forward.
const Port = 12000

// Lifetime is how long a login lasts. A running call ends up to a second later.
const Lifetime = 50 * time.Second

// The resources in the API group Group on which RBAC grants the verb get. No API server serves them.
const (
	Group = "varve.net"
	Flows = "flows" // the connections of a namespace
	Log   = "log"   // everything that a reader sees
)

// ErrNoRequest is returned by [orchestrator.LoginCluster.Take] if no request with that name and [Signer] exists.
var ErrNoRequest = errors.New("no CertificateSigningRequest of the signer " + Signer + " has this name")

// Permissions are what a login gives.
type Permissions struct {
	User  string
	Limit *tenant.Limit
}

// Prefix begins the paths of the protocol. Each takes a POST with JSON, and answers an error with text.
const Prefix = "/session/"

const (
	beginPath  = Prefix + "begin"
	finishPath = Prefix + "finish"
	endPath    = Prefix + "end"
)

type beginRequest struct {
	Hash []byte `json:"hash"` // SHA-256 of the secret
}

type beginResponse struct {
	Name string `json:"name"`
}

// finishRequest comes with the secret as its bearer token.
type finishRequest struct {
	Name string `json:"name"`
	// Namespaces are reviewed even if they were denied a moment ago.
	Namespaces []string `json:"namespaces"`
}

type finishResponse struct {
	// Unreviewed counts the namespaces for which the time was too short. The next login continues with them.
	Unreviewed int `json:"unreviewed"`
}
