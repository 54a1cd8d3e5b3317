// Package ipsec decides with which keys nodes encrypt their traffic, and from when on both
// sides can use a key. It does not touch the kernel: package dataplane does that.
//
// For each key of the key file, a node draws a nonce and publishes it in the log. The key
// for the traffic from one node to another is derived from the key in the file, both nonces
// and both addresses. So no two associations have the same key, and no key is used again
// after a boot. A node encrypts with a key only after the log says that the other node can
// decrypt it.
//
// With [Certificates], each pair of nodes has a secret of its own in the place of the key in the file.
package ipsec

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Algorithm is the kernel's name for AES-GCM in ESP (RFC 4106).
const Algorithm = "rfc4106(gcm(aes))"

// Secret holds the bytes of a key. It never prints them.
type Secret []byte

// Format prints "(secret)" for every verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte("(secret)")) }

// MarshalText does the same for JSON and logs.
func (Secret) MarshalText() ([]byte, error) { return []byte("(secret)"), nil }

// Key is a line of the key file.
type Key struct {
	ID     uint8
	Secret Secret // an AES key and 4 bytes of salt
	Check  [8]byte
}

func (k Key) equal(o Key) bool { return k.ID == o.ID && k.Check == o.Check }

// maxID is the highest possible id of a key.
const maxID = 15

// errLine quotes no part of the line, because any part of an invalid line may be a key.
var errLine = errors.New("want ID " + Algorithm + " KEY 128, such as: 3 " + Algorithm + " $(openssl rand -hex 20) 128")

// ParseKeys reads a key file with one key per line. Nodes send with the last one. Empty
// lines and lines that start with # are ignored. No error contains a part of a key.
func ParseKeys(file []byte) ([]Key, error) {
	var keys []Key
	number := 0
	for line := range strings.Lines(string(file)) {
		number++
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		k, err := parseKey(words)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if slices.ContainsFunc(keys, func(o Key) bool { return o.ID == k.ID }) {
			return nil, fmt.Errorf("line %d: id %d is used twice; a new key needs a new id", number, k.ID)
		}
		keys = append(keys, k)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("no key: %w", errLine)
	}
	return keys, nil
}

func parseKey(words []string) (Key, error) {
	if len(words) != 4 {
		return Key{}, fmt.Errorf("%d words: %w", len(words), errLine)
	}
	// In Cilium's files, a + means that each tunnel gets its own derived key. Here that is
	// always true.
	id, err := strconv.ParseUint(strings.TrimSuffix(words[0], "+"), 10, 8)
	if err != nil || id == 0 || id > maxID {
		return Key{}, fmt.Errorf("the id is not from 1 to %d: %w", maxID, errLine)
	}
	if words[1] != Algorithm {
		return Key{}, fmt.Errorf("only %s is supported: %w", Algorithm, errLine)
	}
	secret, err := hex.DecodeString(strings.TrimPrefix(words[2], "0x"))
	if err != nil || !slices.Contains([]int{20, 28, 36}, len(secret)) {
		return Key{}, fmt.Errorf("the key is not 20, 28 or 36 bytes in hexadecimal digits: %w", errLine)
	}
	if words[3] != "128" {
		return Key{}, fmt.Errorf("the length after the key is not 128: %w", errLine)
	}
	k := Key{ID: uint8(id), Secret: secret}
	k.Check = [8]byte(derive(secret, nil, fmt.Sprintf("varve ipsec check %d", id), 8))
	return k, nil
}

// derive is HKDF (RFC 5869) with SHA-256.
func derive(secret, salt []byte, info string, n int) []byte {
	out, err := hkdf.Key(sha256.New, secret, salt, info, n)
	if err != nil {
		panic(err) // only if the length is too large
	}
	return out
}

// State identifies a state in the kernel.
type State struct {
	Src, Dst netip.Addr
	SPI      uint32
}

func (s State) compare(o State) int {
	return cmp.Or(s.Src.Compare(o.Src), s.Dst.Compare(o.Dst), cmp.Compare(s.SPI, o.SPI))
}

// Association is one direction between two nodes with one key. It belongs to one state of
// the kernel.
type Association struct {
	State
	Peer string   // the other node
	ID   uint8    // id of the key in the file
	Own  [16]byte // the nonce of this node from which the key is derived
	// Seen: this node has said in the log that it can decrypt with the other node's key. So
	// its kernel had the state at that time.
	Seen bool
	// Key is nil if the node no longer knows the key of the file. Then the state can only
	// exist in the kernel already.
	Key Secret
}

// associate returns the association for traffic from one node to another. The SPI follows
// from both nonces. The key also needs the key of the file.
func associate(secret Secret, from, to *fsm.EncryptionKey, src, dst netip.Addr) Association {
	salt := append(slices.Clone(from.Nonce[:]), to.Nonce[:]...)
	ends := fmt.Sprintf(" %d %s %s", from.ID, src, dst)
	a := Association{State: State{Src: src, Dst: dst}, ID: from.ID}
	// SPIs up to 255 are reserved (RFC 4303).
	a.SPI = max(binary.BigEndian.Uint32(derive(salt, nil, "varve ipsec spi"+ends, 4)), 256)
	if secret != nil {
		a.Key = derive(secret, salt, "varve ipsec key"+ends, len(secret))
	}
	return a
}

// Line returns the key as a line of a key file. It contains the secret.
func (k Key) Line() string {
	return fmt.Sprintf("%d %s %s 128", k.ID, Algorithm, hex.EncodeToString(k.Secret))
}
