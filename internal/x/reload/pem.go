package reload

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"os"
)

// ReadPEM reads a file in PEM. Unlike Go's parsers, it refuses a chain that ends within a later certificate.
func ReadPEM(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, rest := pem.Decode(text)
	for block != nil {
		block, rest = pem.Decode(rest)
	}
	if bytes.Contains(rest, []byte("-----BEGIN")) {
		return nil, fmt.Errorf("%s: its last PEM block is incomplete", path)
	}
	return text, nil
}

// ReadKeyPair reads a chain of certificates and its key. Its errors name the files.
func ReadKeyPair(certFile, keyFile string) (*tls.Certificate, error) {
	chain, err := ReadPEM(certFile)
	if err != nil {
		return nil, err
	}
	key, err := ReadPEM(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	return &pair, nil
}
