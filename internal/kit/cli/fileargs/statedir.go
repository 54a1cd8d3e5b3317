package fileargs

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
)

// Exists reports whether a file or a folder exists.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// IdentityIn stores the identity of a node that goes on from a state. If the state has a node of this name, the new
// one gets its server id, because the log refuses the name to every other server.
func IdentityIn(dir string, state fsm.View, clusterName, node string) (cluster.Identity, error) {
	if n, ok := state.Node(node); ok && !n.Left && n.ServerID != "" {
		identity := cluster.Identity{Cluster: clusterName, Node: node, ServerID: n.ServerID}
		return identity, cluster.WriteIdentity(dir, identity)
	}
	return cluster.LoadOrCreateIdentity(dir, clusterName, node)
}

// CheckCertificates returns an error if the node's certificate in dir is damaged. If needsCA is set, it checks the CA too.
func CheckCertificates(dir string, needsCA bool) error {
	credentials, err := trust.Open(filepath.Join(dir, member.CredentialsFile))
	if err != nil || !needsCA {
		return err
	}
	path := filepath.Join(dir, member.AuthorityFile)
	authority, err := trust.Load(path)
	if err != nil {
		return err
	}
	// During a rotation, one of the two files may have only the old CA, or only the new one.
	issued := trust.Includes(authority.Certificates(), credentials.Authority())
	if !issued && !trust.Includes(credentials.Authorities(), authority.Certificate()) {
		return fmt.Errorf("%s: it is not the CA of %s", path, member.CredentialsFile)
	}
	return nil
}

// CheckSigningKey compares the key with the log, since any 32 bytes are a valid key.
func CheckSigningKey(dir string, self *fsm.Node) error {
	key, _, err := cluster.LoadKey(dir)
	if errors.Is(err, fs.ErrNotExist) { // a node runs also without one
		return nil
	}
	if err != nil || self == nil || len(self.Keys) == 0 {
		return err
	}
	matches := func(known fsm.NodeKey) bool { return ed25519.PublicKey(known.Key[:]).Equal(key.Public()) }
	if !slices.ContainsFunc(self.Keys, matches) {
		return fmt.Errorf("%s: it is none of the keys that the log has for node %s", filepath.Join(dir, "signing.key"), self.Name)
	}
	return nil
}
