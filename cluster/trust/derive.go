package trust

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
)

// DeriveKey computes a key from a random secret. The same secret and purpose always give the same key.
func DeriveKey(secret []byte, purpose string) (*Key, error) {
	const scalarBytes = 32
	for attempt := byte(0); ; attempt++ {
		scalar, err := hkdf.Key(sha256.New, secret, []byte{attempt}, purpose, scalarBytes)
		if err != nil {
			return nil, fmt.Errorf("derive a key: %w", err)
		}
		// One of 2^32 numbers is too large for the curve.
		if private, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar); err == nil {
			return &Key{private}, nil
		}
	}
}
