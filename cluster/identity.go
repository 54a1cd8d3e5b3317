package cluster

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"unicode"
	"unicode/utf8"

	"github.com/varve-net/varve/internal/x/durable"
)

// ErrOtherNode is returned by LoadOrCreateIdentity for a directory that belongs to
// another node or another cluster.
var ErrOtherNode = errors.New("directory belongs to another node")

// Identity says who a node is. It never changes during the life of its
// directory.
type Identity struct {
	// Cluster and Node are names, chosen by the operator.
	Cluster string
	Node    string
	// ServerID is the id of this directory in Raft. It is random. So a node that has lost its disk comes back
	// as another server, and the cluster does not count on entries that it no longer has.
	ServerID string
}

// IdentityFile is the name of the file with the identity. Only a node's state directory has it.
const IdentityFile = "identity.json"

const (
	identityVersion = 1
	maxName         = 253 // the length limit of DNS names
)

// identityJSON is the content of identity.json.
type identityJSON struct {
	Version  int    `json:"version"`
	Cluster  string `json:"cluster"`
	Node     string `json:"node"`
	ServerID string `json:"server_id"`
}

// LoadOrCreateIdentity reads the identity kept in a directory. If there is none, it
// makes one with a new ServerID and returns once that is durable. The error is
// ErrOtherNode if the directory's names are not the given ones.
func LoadOrCreateIdentity(dir, cluster, node string) (Identity, error) {
	if err := checkName("cluster name", cluster); err != nil {
		return Identity{}, err
	}
	if err := checkName("node name", node); err != nil {
		return Identity{}, err
	}
	id, err := LoadIdentity(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return create(dir, cluster, node)
	}
	if err != nil {
		return Identity{}, err
	}
	if id.Cluster != cluster || id.Node != node {
		return Identity{}, fmt.Errorf("%w: %s is of node %q in cluster %q, not of node %q in cluster %q; "+
			"correct the names or choose another directory", ErrOtherNode, dir, id.Node, id.Cluster, node, cluster)
	}
	return id, nil
}

// LoadIdentity reads the identity kept in a directory. The error is fs.ErrNotExist if there is
// none.
func LoadIdentity(dir string) (Identity, error) {
	path := filepath.Join(dir, IdentityFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return Identity{}, err
	}
	var s identityJSON
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil {
		return Identity{}, fmt.Errorf("%s: %w; restore the file from a copy", path, err)
	}
	if s.Version != identityVersion {
		return Identity{}, fmt.Errorf("%s: version %d, this varve reads %d; upgrade varve", path, s.Version, identityVersion)
	}
	err = errors.Join(checkName("cluster", s.Cluster), checkName("node", s.Node), checkName("server_id", s.ServerID))
	if err != nil {
		return Identity{}, fmt.Errorf("%s: %w; restore the file from a copy", path, err)
	}
	return Identity{Cluster: s.Cluster, Node: s.Node, ServerID: s.ServerID}, nil
}

func create(dir, cluster, node string) (Identity, error) {
	id := Identity{Cluster: cluster, Node: node, ServerID: NewServerID()}
	if err := WriteIdentity(dir, id); err != nil {
		return Identity{}, err
	}
	return id, nil
}

// NewServerID returns a random id of 32 hexadecimal digits.
func NewServerID() string {
	random := make([]byte, 16)
	rand.Read(random) // never fails
	return hex.EncodeToString(random)
}

// WriteIdentity stores an identity in a directory, and returns when it is durable. It writes the file under another
// name and then renames it, so identity.json is always complete.
func WriteIdentity(dir string, id Identity) error {
	b, err := json.MarshalIndent(identityJSON{identityVersion, id.Cluster, id.Node, id.ServerID}, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	path := filepath.Join(dir, IdentityFile)
	return durable.Replace(path, 0o640, func(w io.Writer) error {
		_, err := w.Write(append(b, '\n'))
		return err
	})
}

func checkName(field, name string) error {
	switch {
	case name == "":
		return fmt.Errorf("%s: empty; give a name", field)
	case len(name) > maxName:
		return fmt.Errorf("%s: %d bytes, at most %d are allowed", field, len(name), maxName)
	case !utf8.ValidString(name):
		return fmt.Errorf("%s %q: not UTF-8", field, name)
	}
	for _, r := range name {
		if !unicode.IsPrint(r) || r == '/' || r == ' ' {
			return fmt.Errorf("%s %q: %q is not allowed in a name", field, name, r)
		}
	}
	return nil
}
