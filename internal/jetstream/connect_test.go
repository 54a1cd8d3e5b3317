//go:build linux

package jetstream

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
)

// keyPair returns a new nkey with its public key and its seed.
func keyPair(t *testing.T, kind nkeys.PrefixByte) (pair nkeys.KeyPair, public, seed string) {
	pair, err := nkeys.CreatePair(kind)
	must(t, err)
	public, _ = pair.PublicKey()
	raw, _ := pair.Seed()
	return pair, public, string(raw)
}

// operatorMode returns the settings of a server with JWTs, and the creds file of a user.
func operatorMode(t *testing.T) (config, creds string) {
	encode := func(c jwt.Claims, by nkeys.KeyPair) string {
		text, err := c.Encode(by)
		must(t, err)
		return text
	}
	operator, operatorKey, _ := keyPair(t, nkeys.PrefixByteOperator)
	account, accountKey, _ := keyPair(t, nkeys.PrefixByteAccount)
	_, systemKey, _ := keyPair(t, nkeys.PrefixByteAccount)
	_, userKey, seed := keyPair(t, nkeys.PrefixByteUser)
	claims := jwt.NewAccountClaims(accountKey)
	claims.Limits.DiskStorage = -1
	file, err := jwt.FormatUserConfig(encode(jwt.NewUserClaims(userKey), account), []byte(seed))
	must(t, err)
	return fmt.Sprintf("operator: %q\nsystem_account: %s\nresolver: MEMORY\nresolver_preload: {%[2]s: %q, %s: %q}",
		encode(jwt.NewOperatorClaims(operatorKey), operator), systemKey,
		encode(jwt.NewAccountClaims(systemKey), operator), accountKey, encode(claims, operator)), string(file)
}

// selfSigned returns a certificate for both ends of a connection, and its key.
func selfSigned(t *testing.T) (cert, key string) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}

type files map[string]string

func (f files) writeTo(t *testing.T, dir string) string {
	for name, content := range f {
		next := filepath.Join(dir, "next") // a running feed would take a new file that is still empty for an empty key
		must(t, os.WriteFile(next, []byte(content+"\n"), 0o600))
		must(t, os.Rename(next, filepath.Join(dir, name)))
	}
	return dir
}

// Each feed begins with wrong credentials, and gets the right ones while it runs.
func TestCredentials(t *testing.T) {
	_, userKey, seed := keyPair(t, nkeys.PrefixByteUser)
	_, _, otherSeed := keyPair(t, nkeys.PrefixByteUser)
	operator, creds := operatorMode(t)
	_, otherCreds := operatorMode(t)
	cert, key := selfSigned(t)
	otherCert, _ := selfSigned(t)
	own := files{"cert": cert, "key": key}.writeTo(t, t.TempDir())
	const refused = "--jetstream-credentials"
	for name, c := range map[string]struct {
		config       string
		wrong, right files
		says         string
	}{
		// The permissions are those of the manual, and one for the test to create the stream.
		"password": {`authorization {users: [{user: varve, password: hunter2, permissions: {subscribe: "_INBOX.>", publish: [
			"varve.prod.*", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.AUDIT", "$JS.API.STREAM.MSG.GET.AUDIT",
			"$JS.API.STREAM.UPDATE.AUDIT", "$JS.API.STREAM.CREATE.AUDIT"]}}]}`,
			files{"user": "varve", "password": "hunter1"}, files{"user": "varve", "password": "hunter2"}, refused},
		"no permission": {`authorization {users: [{user: a, password: hunter2, permissions: {publish: "other"}}, {user: b, password: hunter2}]}`,
			files{"user": "a", "password": "hunter2"}, files{"user": "b", "password": "hunter2"}, "docs/log/jetstream.md lists"},
		"token": {`authorization {token: hunter2}`, files{"token": "hunter1"}, files{"token": "hunter2"}, refused},
		"nkey":  {fmt.Sprintf(`authorization {users: [{nkey: %s}]}`, userKey), files{"nkey": otherSeed}, files{"nkey": seed}, refused},
		"creds": {operator, files{"nats.creds": otherCreds}, files{"nats.creds": creds}, refused},
		"mTLS": {fmt.Sprintf(`tls {cert_file: "%s/cert", key_file: "%[1]s/key", ca_file: "%[1]s/cert", verify: true, timeout: 60}`, own),
			files{"ca.crt": otherCert}, files{"ca.crt": cert, "tls.crt": cert, "tls.key": key}, "unknown authority"},
		"no files":    {"", files{"username": "varve"}, files{"token": "hunter2"}, "has none of the files"},
		"no password": {"", files{"user": "varve"}, files{"user": "varve", "password": "hunter2"}, "give both"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o, err := server.ProcessConfigFile(filepath.Join(files{"conf": c.config}.writeTo(t, t.TempDir()), "conf"))
			must(t, err)
			o.Port, o.StoreDir, o.AuthTimeout = -1, t.TempDir(), 60
			s := serve(t, o)
			options, err := followCredentials(c.right.writeTo(t, t.TempDir())).Get()
			must(t, err)
			b := &broker{t: t, servers: []*server.Server{s}}
			b.connect(s.ClientURL(), options...)
			b.create()

			var said strings.Builder
			dir := c.wrong.writeTo(t, t.TempDir())
			n := start(t, newLog(t, "prod", 5), s.ClientURL(), true, func(c *Config) {
				c.Credentials, c.Logger = dir, slog.New(slog.NewTextHandler(&said, nil))
			})
			n.says(true, c.says)
			_, failure := n.check(t.Context())
			c.right.writeTo(t, dir)
			n.catchesUp()
			n.stop()

			for file, content := range c.right {
				cut := content[:len(content)/2]
				if file == fileUser || file == filePassword || file == fileToken {
					cut = "" // half a password is a password
				}
				files{file: cut}.writeTo(t, dir)
				reported := n.CredentialsErr()
				if reported == nil || !strings.Contains(reported.Error(), filepath.Join(dir, file)) {
					t.Errorf("half of %s is reported as: %v", file, reported)
				}
				fmt.Fprint(&said, reported)
				conn, err := n.connect(t.Context())
				must(t, err)
				conn.Close()
				c.right.writeTo(t, dir)
				must(t, n.CredentialsErr())
			}
			for _, secret := range []string{"hunter", seed, otherSeed, "eyJ"} {
				if text := fmt.Sprint(&said, failure); strings.Contains(text, secret) {
					t.Errorf("log or check have a secret: %s", text)
				}
			}
		})
	}
}

// A server that reloads its passwords first closes the connection. The real cause shows only at the next try.
func TestEachNewCauseIsLoggedOnce(t *testing.T) {
	var said strings.Builder
	f := New(Config{Logger: slog.New(slog.NewTextHandler(&said, nil))})
	for range 3 {
		f.report(io.EOF)
		f.report(nats.ErrAuthorization)
	}
	if text := said.String(); strings.Count(text, "\n") != 2 || !strings.Contains(text, nats.ErrAuthorization.Error()) {
		t.Errorf("the log has:\n%s", text)
	}
}

func TestSettings(t *testing.T) {
	for urls, valid := range map[string]bool{
		"nats://a:4222": true, "tls://a, tls://[2001:db8::1]:4222": true,
		"a:4222": false, "http://a": false, "nats://a,": false, "nats://": false, "nats://bob:hunter2@a": false, "nats://bob:x,hunter2@a": false,
	} {
		if err := CheckURLs(urls); (err == nil) != valid || strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("%s: %v", urls, err)
		}
	}
	for subject, valid := range map[string]bool{
		"audit.prod-eu_1": true, "a..b": false, "a.": false, "a/": false, ".a": false,
		"a//b": false, "a.*": false, "a.>": false, "a b": false, "$JS.API": false,
	} {
		if err := CheckSubject(subject); (err == nil) != valid {
			t.Errorf("%s: %v", subject, err)
		}
	}
}
