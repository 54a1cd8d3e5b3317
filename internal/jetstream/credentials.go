package jetstream

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/varve-net/varve/internal/x/reload"
)

// The files that a folder of credentials may have.
const (
	fileUser     = "user"
	filePassword = "password"
	fileToken    = "token"
	fileCreds    = "nats.creds"
	fileNkey     = "nkey"
	fileCA       = "ca.crt"
	fileCert     = "tls.crt"
	fileKey      = "tls.key"
)

var credentialFiles = []string{fileUser, filePassword, fileToken, fileCreds, fileNkey, fileCA, fileCert, fileKey}

// CredentialsErr returns an error while the folder of credentials is bad, so that older ones are in use.
func (f *Feed) CredentialsErr() error { return f.options.Err() }

// followCredentials returns options that follow the files in dir, which may be "".
func followCredentials(dir string) *reload.Value[[]nats.Option] {
	options := &reload.Value[[]nats.Option]{}
	if dir != "" {
		for _, name := range credentialFiles {
			options.Paths = append(options.Paths, filepath.Join(dir, name))
		}
	}
	var previous map[string]string
	options.Load = func() ([]nats.Option, error) {
		if dir == "" {
			return nil, nil
		}
		found, err := readFolder(dir, previous)
		if err != nil {
			return nil, err
		}
		parsed, err := parseCredentials(dir, found)
		if err == nil {
			previous = found
		}
		return parsed, err
	}
	return options
}

// readFolder returns the content of each file that exists. It refuses a file that has become empty since the previous
// result. A Secret may have keys that are always empty.
func readFolder(dir string, previous map[string]string) (map[string]string, error) {
	found := map[string]string{}
	for _, name := range credentialFiles {
		path := filepath.Join(dir, name)
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		found[name] = strings.TrimRight(string(content), "\r\n")
		if found[name] == "" && previous[name] != "" {
			return nil, fmt.Errorf("%s: is empty; fill it or remove it", path)
		}
	}
	return found, nil
}

// parseCredentials returns options that hold the credentials themselves, so that they still work if a file goes bad.
func parseCredentials(dir string, found map[string]string) (options []nats.Option, _ error) {
	has := func(name string) bool { _, ok := found[name]; return ok }
	switch {
	case len(found) == 0:
		return nil, fmt.Errorf("%s has none of the files %s", dir, strings.Join(credentialFiles, ", "))
	case has(fileUser) != has(filePassword):
		return nil, fmt.Errorf("%s has only one of the files %s and %s; give both", dir, fileUser, filePassword)
	case has(fileCert) != has(fileKey):
		return nil, fmt.Errorf("%s has only one of the files %s and %s; give both", dir, fileCert, fileKey)
	}
	options = []nats.Option{nats.UserInfo(found[fileUser], found[filePassword]), nats.Token(found[fileToken])}
	if has(fileCreds) {
		text := []byte(found[fileCreds] + "\n")
		if _, err := nkeys.ParseDecoratedUserNKey(text); err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileCreds), err)
		}
		options = append(options, nats.UserCredentialBytes(text))
	}
	if has(fileNkey) {
		key, err := nkeys.ParseDecoratedUserNKey([]byte(found[fileNkey] + "\n"))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileNkey), err)
		}
		public, err := key.PublicKey()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileNkey), err)
		}
		options = append(options, nats.Nkey(public, key.Sign))
	}
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if has(fileCA) {
		text, err := reload.ReadPEM(filepath.Join(dir, fileCA))
		if err != nil {
			return nil, err
		}
		secure.RootCAs = x509.NewCertPool()
		if !secure.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s: has no certificate in PEM", filepath.Join(dir, fileCA))
		}
	}
	if has(fileCert) {
		pair, err := reload.ReadKeyPair(filepath.Join(dir, fileCert), filepath.Join(dir, fileKey))
		if err != nil {
			return nil, err
		}
		secure.Certificates = []tls.Certificate{*pair}
	}
	if has(fileCA) || has(fileCert) {
		options = append(options, nats.Secure(secure))
	}
	return options, nil
}
