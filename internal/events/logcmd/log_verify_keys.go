package logcmd

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
)

// checkKeys returns what is wrong with the keys of a backup or a state directory, or "". self is its node in the log, or nil.
func checkKeys(path string, self *fsm.Node) string {
	hasKeys := func(dir string) bool {
		return slices.ContainsFunc(epoch.KeyFiles, func(name string) bool { return exists(filepath.Join(dir, name)) })
	}
	var err error
	remedy := "make a new backup with --with-keys"
	if backup := filepath.Join(path, epoch.KeysDir); hasKeys(backup) {
		err = errors.Join(checkCertificates(backup, true), checkSigningKey(backup, self))
	} else if exists(filepath.Join(path, member.CredentialsFile)) {
		err = errors.Join(checkCertificates(path, member.Votes(path)), checkSigningKey(path, self))
		remedy = "`varve doctor` on that node says how its agent would start"
	}
	if err != nil {
		return fmt.Sprintf("a key is damaged: %v; %s", err, remedy)
	}
	return ""
}

func checkCertificates(dir string, needsCA bool) error {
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

// checkSigningKey compares the key with the log, since any 32 bytes are a valid key.
func checkSigningKey(dir string, self *fsm.Node) error {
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
