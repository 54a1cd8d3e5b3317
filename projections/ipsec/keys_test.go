package ipsec

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
)

const (
	secret = "44434241343332312423222114131211f4f3f2f1"
	line   = "3+ rfc4106(gcm(aes)) " + secret + " 128"
)

func TestKeyFile(t *testing.T) {
	keys, err := ParseKeys([]byte("# Cilium's\n\n" + line + "\n 4 rfc4106(gcm(aes)) 0x" + strings.Repeat("ab", 36) + " 128"))
	if err != nil {
		t.Fatal(err)
	}
	if len(keys) != 2 || keys[0].ID != 3 || keys[1].ID != 4 || len(keys[1].Secret) != 36 {
		t.Errorf("keys %v", keys)
	}
	again, err := ParseKeys([]byte(keys[0].Line()))
	if diff := cmp.Diff(keys[:1], again); err != nil || diff != "" {
		t.Errorf("read again: %v %s", err, diff)
	}
}

// An error for an invalid line never contains a part of the key.
func TestNothingTellsAKey(t *testing.T) {
	for _, text := range []string{
		"", "# " + secret, secret, "3 " + secret, secret + " rfc4106(gcm(aes)) 3 128", "3 " + secret + " rfc4106(gcm(aes)) 128", "3 rfc4106(gcm(aes)) 128 " + secret,
		"3 rfc4106(gcm(aes)) " + secret + "00 128", "3 rfc4106(gcm(aes)) " + secret + "x 128", "0 rfc4106(gcm(aes)) " + secret + " 128", "16 rfc4106(gcm(aes)) " + secret + " 128",
		"hmac(sha256) " + secret + " cbc(aes) " + secret, line + "\n" + line, line + " eth0",
	} {
		_, err := ParseKeys([]byte(text))
		if err == nil {
			t.Errorf("%q is accepted", text)
		} else if strings.Contains(err.Error(), secret[:8]) {
			t.Errorf("%q: %v", text, err)
		}
	}
	keys, err := ParseKeys([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	var logged strings.Builder
	slog.New(slog.NewTextHandler(&logged, nil)).Info("keys", "keys", keys, "secret", keys[0].Secret)
	slog.New(slog.NewJSONHandler(&logged, nil)).Info("keys", "keys", keys, "secret", keys[0].Secret)
	j, err := json.Marshal(keys)
	if err != nil {
		t.Fatal(err)
	}
	all := logged.String() + string(j) + fmt.Sprintf("%v %+v %#v %s %x %q %d", keys, keys, keys, keys[0].Secret, keys[0].Secret, keys[0], keys[0].Secret)
	for _, part := range []string{secret[:8], strings.ToUpper(secret[:8]), "68 67 66 65", "0x44, 0x43", "DCBA", "RENCQ"} {
		if strings.Contains(all, part) {
			t.Errorf("%s is in %s", part, all)
		}
	}
}

// All associations have different keys and SPIs, and both nodes compute the same ones.
func TestEachAssociationHasItsOwnKey(t *testing.T) {
	keys := keyFile(t, 3, 4)
	a, b := fsm.EncryptionKey{ID: 3, Nonce: [16]byte{1}}, fsm.EncryptionKey{ID: 3, Nonce: [16]byte{2}}
	one, two := addr("192.0.2.1"), addr("192.0.2.2")
	base := associate(keys[0].Secret, &a, &b, one, two)
	if len(base.Key) != 20 {
		t.Errorf("a key of %d bytes, want 20", len(base.Key))
	}
	later := a
	later.Nonce = [16]byte{3}
	for what, x := range map[string]Association{
		"the way back":        associate(keys[0].Secret, &b, &a, two, one),
		"after a boot":        associate(keys[0].Secret, &later, &b, one, two),
		"the receiver's boot": associate(keys[0].Secret, &a, &later, one, two),
		"another address":     associate(keys[0].Secret, &a, &b, one, addr("2001:db8::2")),
	} {
		if string(x.Key) == string(base.Key) || x.SPI == base.SPI {
			t.Errorf("%s: the same key or SPI", what)
		}
	}
	if x := associate(keys[1].Secret, &a, &b, one, two); string(x.Key) == string(base.Key) {
		t.Error("another key in the file gives the same")
	}
	if x := associate(nil, &a, &b, one, two); x.Key != nil || x.SPI != base.SPI {
		t.Error("without the key of the file, the state is not found")
	}
}
