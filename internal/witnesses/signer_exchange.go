package witnesses

import (
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/sha512"

	"filippo.io/edwards25519"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// Public returns the public half of the key in use, or nil.
func (s *SigningKeys) Public() ed25519.PublicKey {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key == nil {
		return nil
	}
	return public(s.key)
}

// Exchange returns a secret that only this node and the owner of a public key can compute: X25519, with both keys
// mapped to that curve (RFC 7748, 4.1). The caller must derive its key from it.
func (s *SigningKeys) Exchange(peer ed25519.PublicKey) ([]byte, error) {
	s.mu.Lock()
	key := s.key
	s.mu.Unlock()
	if key == nil {
		return nil, errNoKey
	}
	point, err := new(edwards25519.Point).SetBytes(peer)
	if err != nil {
		return nil, err
	}
	theirs, err := ecdh.X25519().NewPublicKey(point.BytesMontgomery())
	if err != nil {
		return nil, err
	}
	scalar := sha512.Sum512(key.Seed()) // RFC 8032, 5.1.5
	ours, err := ecdh.X25519().NewPrivateKey(scalar[:32])
	if err != nil {
		return nil, err
	}
	return ours.ECDH(theirs)
}

// SpeakerPass returns the signature with which the node's BGP speaker asks voters, or nil.
func (s *SigningKeys) SpeakerPass() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.key == nil {
		return nil
	}
	return ed25519.Sign(s.key, speakerlink.PassText(s.cluster, s.node))
}
