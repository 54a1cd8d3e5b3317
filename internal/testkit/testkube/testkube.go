// Package testkube says how tests and benchmarks start a real API server of Kubernetes, with its etcd.
// The script test/kube/programs installs the programs.
package testkube

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
)

// Token is the bearer token of an administrator.
const Token = "admin"

// Program returns the path of a program of Kubernetes, such as "kube-proxy" or "etcd". If it is not installed, the
// error wraps [os.ErrNotExist].
func Program(name string) (string, error) {
	dir := os.Getenv("KUBE_DIR")
	if dir == "" {
		cache, err := os.UserCacheDir()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(cache, "varve-kube")
	}
	path := filepath.Join(dir, "programs", "bin", name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%w; test/kube/programs installs it", err)
	}
	return path, nil
}

// ControlPlane is an API server with its etcd.
type ControlPlane struct {
	// Dir is an existing folder for their files.
	Dir string
	// Address is where the API server listens.
	Address netip.AddrPort
	// EtcdPort and EtcdPeerPort are etcd's ports on 127.0.0.1.
	EtcdPort, EtcdPeerPort int
}

// WriteFiles writes the files that the API server needs at its start.
func (c ControlPlane) WriteFiles() error {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	return errors.Join(
		os.WriteFile(c.path("key"), text, 0o600),
		os.WriteFile(c.path("tokens"), []byte(Token+",admin,1,system:masters\n"), 0o600))
}

// EtcdArgs returns the arguments of etcd. It does not sync its disk.
func (c ControlPlane) EtcdArgs() []string {
	client, peer := loopbackURL(c.EtcdPort), loopbackURL(c.EtcdPeerPort)
	return []string{
		"--data-dir=" + c.path("etcd"), "--unsafe-no-fsync", "--listen-client-urls=" + client, "--advertise-client-urls=" + client,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=default=" + peer,
	}
}

// APIServerArgs returns the arguments of kube-apiserver. Services get addresses in 10.96.0.0/16.
func (c ControlPlane) APIServerArgs() []string {
	return []string{
		"--etcd-servers=" + loopbackURL(c.EtcdPort), "--cert-dir=" + filepath.Dir(c.Certificate()),
		"--bind-address=" + c.Address.Addr().String(), fmt.Sprintf("--secure-port=%d", c.Address.Port()),
		"--token-auth-file=" + c.path("tokens"), "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file=" + c.path("key"),
		"--service-account-signing-key-file=" + c.path("key"), "--disable-admission-plugins=ServiceAccount",
	}
}

// URL returns the API server's URL.
func (c ControlPlane) URL() string { return "https://" + c.Address.String() }

// Certificate returns the file into which the API server writes its certificate and its authority when it starts.
func (c ControlPlane) Certificate() string { return c.path("certificates/apiserver.crt") }

func (c ControlPlane) path(name string) string { return filepath.Join(c.Dir, name) }

func loopbackURL(port int) string { return fmt.Sprintf("http://127.0.0.1:%d", port) }
