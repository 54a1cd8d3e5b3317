package connection

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// This file reads and writes the file with the servers and credentials that a user has saved.

// Environment variables that are used if the command line does not name a server.
const (
	ServerEnv     = "VARVE_SERVER"
	ContextEnv    = "VARVE_CONTEXT"
	CredentialEnv = "VARVE_CREDENTIAL" // file with a credential, for use without a context
)

// LocalContext always exists. It is the agent of this machine.
const LocalContext = "local"

// Contexts are the servers that a user has saved, each with the user's credential for it. They are in one
// file, which only the user can read.
type Contexts struct {
	Current string                    `yaml:"current,omitempty"`
	All     map[string]*RemoteContext `yaml:"contexts"`

	unread *input.Error // set if the file has a second document
}

// RemoteContext is one context.
type RemoteContext struct {
	Server     string `yaml:"server"`     // several are separated by commas
	Credential string `yaml:"credential"` // content of the file that varve certificate create writes
}

func contextsPath() (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("contexts: %w", err)
	}
	return filepath.Join(dir, "varve", "config.yaml"), nil
}

// LoadContexts reads the file with the contexts. If the file is missing, there are no contexts.
func LoadContexts() (*Contexts, error) {
	all := &Contexts{All: map[string]*RemoteContext{}}
	path, err := contextsPath()
	if err != nil {
		return all, nil // the user has no home directory, for example in a systemd unit
	}
	doc, err := input.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err != nil {
		return nil, err
	}
	all.unread, err = input.DecodeSettings(doc, all)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}

// Save writes the file.
func (c *Contexts) Save() error {
	path, err := contextsPath()
	if err != nil {
		return err
	}
	if c.unread != nil {
		return c.unread.In(path) // saving would delete the rest
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	doc, err := yaml.Marshal(c)
	if err != nil {
		return err
	}
	return durable.ReplaceShared(path, func(w io.Writer) error {
		_, err := w.Write(doc)
		return err
	})
}

// Get returns the context with this name, or an error that lists the names.
func (c *Contexts) Get(name string) (*RemoteContext, error) {
	if r := c.All[name]; r != nil {
		return r, nil
	}
	if c.unread != nil {
		return nil, exit.Usagef("context %q: is not in the file of contexts: %w", name, c.unread)
	}
	names := append([]string{LocalContext}, slices.Sorted(maps.Keys(c.All))...)
	return nil, exit.Usagef("context %q: does not exist; there are %s; `varve context add` makes one%s",
		name, strings.Join(names, ", "), phrase.Hint(name, slices.Values(names)))
}

// OpenContexts returns the server and the credentials of the context with this name, or of the current one. A server that is
// given replaces that of the context, and needs none if the environment has a credential. The credentials are nil for
// the agent of this machine. They follow their file; warn gets the reason if a changed file cannot be used.
func OpenContexts(name, server string, warn func(error)) (string, *trust.Credentials, error) {
	file := os.Getenv(CredentialEnv)
	if server != "" && file != "" {
		credentials, err := trust.OpenWith(file, input.ReadFile, warn)
		if err != nil {
			return "", nil, exit.Usagef("%s: %w", CredentialEnv, err)
		}
		return server, credentials, nil
	}
	all, err := LoadContexts()
	if err != nil {
		return "", nil, err
	}
	name = cmp.Or(name, all.Current, LocalContext)
	if name == LocalContext && server != "" {
		return "", nil, exit.Usagef(
			"--server: a credential is missing; name a --context, or a file in $%s; `varve certificate create` on a node makes one", CredentialEnv,
		)
	}
	if name == LocalContext {
		return "", nil, nil
	}
	saved, err := all.Get(name)
	if err != nil {
		return "", nil, err
	}
	path, err := contextsPath()
	if err != nil {
		return "", nil, err
	}
	credentials, err := trust.OpenWith(path, func(string) ([]byte, error) { return readCredential(name) }, warn)
	if err != nil {
		return "", nil, exit.Usagef("the credential for %s: %w", saved.Server, err)
	}
	return cmp.Or(server, saved.Server), credentials, nil
}

// readCredential returns the credential that a context has now.
func readCredential(name string) ([]byte, error) {
	all, err := LoadContexts()
	if err != nil {
		return nil, err
	}
	saved, err := all.Get(name)
	if err != nil {
		return nil, err
	}
	return []byte(saved.Credential), nil
}

// Credentials parses the credential.
func (r *RemoteContext) Credentials() (*trust.Credentials, error) {
	c, err := trust.Parse([]byte(r.Credential))
	if err != nil {
		return nil, exit.Usagef("the credential for %s: %w", r.Server, err)
	}
	return c, nil
}

// ContextNames returns the contexts that begin with prefix, each with a description, for a shell.
func ContextNames(prefix string) []string {
	all, err := LoadContexts() // a shell can show no error
	if err != nil {
		return nil
	}
	names := []string{LocalContext + "\tthe agent of this machine"}
	for name, r := range all.All {
		names = append(names, name+"\t"+r.Server)
	}
	names = slices.DeleteFunc(names, func(s string) bool { return !strings.HasPrefix(s, prefix) })
	slices.Sort(names)
	return names
}
