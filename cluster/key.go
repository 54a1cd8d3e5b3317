package cluster

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
)

// The key with which a node signs heads of the log is in its state directory (PKCS 8,
// PEM). The log has the public half. A new key is kept beside the one in use until the
// log has it, so that no crash leaves the node with a key that nobody knows:
//
//	signing.key            in use
//	signing.key.next       the next key, which may already be in the log
const (
	keyFile     = "signing.key"
	nextKeyFile = "signing.key.next"
	pemKey      = "PRIVATE KEY"
)

// LoadKey reads the key in use, and returns since when it is in use. The error is fs.ErrNotExist if there is
// none.
func LoadKey(dir string) (key ed25519.PrivateKey, since time.Time, err error) {
	path := filepath.Join(dir, keyFile)
	if key, err = readKey(path); err != nil {
		return nil, since, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, since, err
	}
	return key, info.ModTime(), nil
}

// NextKey returns the next key. If there is none yet, it makes one. The key is durable when NextKey returns.
func NextKey(dir string) (ed25519.PrivateKey, error) {
	path := filepath.Join(dir, nextKeyFile)
	key, err := readKey(path)
	if err == nil {
		return key, nil
	}
	// A damaged next key can be replaced, because it is not in the log yet.
	if _, key, err = ed25519.GenerateKey(nil); err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, durable.Replace(path, 0o600, func(w io.Writer) error {
		return pem.Encode(w, &pem.Block{Type: pemKey, Bytes: der})
	})
}

// HasNextKey returns whether there is a next key that is not in use yet.
func HasNextKey(dir string) bool {
	_, err := readKey(filepath.Join(dir, nextKeyFile))
	return err == nil
}

// UseNextKey replaces the key in use by the next one.
func UseNextKey(dir string) error {
	err := os.Rename(filepath.Join(dir, nextKeyFile), filepath.Join(dir, keyFile))
	return errors.Join(err, durable.SyncDir(dir))
}

func readKey(path string) (ed25519.PrivateKey, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(b)
	if block == nil || block.Type != pemKey {
		return nil, fmt.Errorf("%s: is not a key in PEM format", path)
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if key, ok := key.(ed25519.PrivateKey); ok {
		return key, nil
	}
	return nil, fmt.Errorf("%s: is not an ed25519 key", path)
}
