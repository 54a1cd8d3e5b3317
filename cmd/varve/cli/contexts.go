package cli

import (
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

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/nearest"
)

// Environment variables that are used if the command line does not name a server.
const (
	serverEnv     = "VARVE_SERVER"
	contextEnv    = "VARVE_CONTEXT"
	credentialEnv = "VARVE_CREDENTIAL" // file with a credential, for use without a context
)

// localContext always exists. It is the agent of this machine.
const localContext = "local"

// contexts are the servers that a user has saved, each with the user's credential for it. They are in one
// file, which only the user can read.
type contexts struct {
	Current string             `yaml:"current,omitempty"`
	All     map[string]*remote `yaml:"contexts"`

	unread *input.Error // set if the file has a second document
}

// remote is one context.
type remote struct {
	Server     string `yaml:"server"`
	Credential string `yaml:"credential"` // content of the file that varve certificate create writes
}

func contextsPath() (string, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("contexts: %w", err)
	}
	return filepath.Join(dir, "varve", "config.yaml"), nil
}

// loadContexts reads the file with the contexts. If the file is missing, there are no contexts.
func loadContexts() (*contexts, error) {
	all := &contexts{All: map[string]*remote{}}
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
	if all.unread, err = input.DecodeSettings(doc, all); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}

func (c *contexts) save() error {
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

func (c *contexts) get(name string) (*remote, error) {
	if r := c.All[name]; r != nil {
		return r, nil
	}
	if c.unread != nil {
		return nil, usagef("context %q: is not in the file of contexts: %w", name, c.unread)
	}
	names := append([]string{localContext}, slices.Sorted(maps.Keys(c.All))...)
	return nil, usagef("context %q: does not exist; there are %s; `varve context add` makes one%s", name, strings.Join(names, ", "), nearest.Hint(name, slices.Values(names)))
}

// target returns the agent to which the command connects. credentials are nil for an agent on this machine.
// The command line decides first, then the environment, then the current context.
func (a *app) target() (address string, credentials *trust.Credentials, err error) {
	if a.socket != "" && (a.server != "" || a.context != "") {
		return "", nil, usagef("--socket: cannot be combined with --server or --context")
	}
	server, name := a.server, a.context
	if server == "" && name == "" {
		if a.socket != "" {
			return a.socket, nil, nil
		}
		server, name = os.Getenv(serverEnv), os.Getenv(contextEnv)
		if server == "" && name == "" && os.Getenv(api.SocketEnv) != "" {
			return "", nil, nil
		}
	}
	saved, err := savedContext(name, server)
	if err != nil || saved == nil {
		return "", nil, err
	}
	if server == "" {
		server = saved.Server
	}
	credentials, err = saved.credentials()
	return server, credentials, err
}

// savedContext returns the context with this name, or the current one. It returns nil for the agent of this
// machine, and also if a server was named and the environment has a credential, since no context is needed
// then.
func savedContext(name, server string) (*remote, error) {
	if file := os.Getenv(credentialEnv); server != "" && file != "" {
		b, err := input.ReadFile(file)
		if err != nil {
			return nil, usagef("%s: %w", credentialEnv, err)
		}
		return &remote{Server: server, Credential: string(b)}, nil
	}
	all, err := loadContexts()
	if err != nil {
		return nil, err
	}
	if name == "" {
		name = all.Current
	}
	if name != "" && name != localContext {
		return all.get(name)
	}
	if server != "" {
		return nil, usagef("--server: a credential is missing; name a --context, or a file in $%s; `varve certificate create` on a node makes one", credentialEnv)
	}
	return nil, nil
}

func (r *remote) credentials() (*trust.Credentials, error) {
	c, err := trust.Parse([]byte(r.Credential))
	if err != nil {
		return nil, usagef("the credential for %s: %w", r.Server, err)
	}
	return c, nil
}

func contextNames(prefix string) []string {
	all, err := loadContexts()
	if err != nil {
		return nil
	}
	names := []string{localContext + "\tthe agent of this machine"}
	for name, r := range all.All {
		names = append(names, name+"\t"+r.Server)
	}
	names = slices.DeleteFunc(names, func(s string) bool { return !strings.HasPrefix(s, prefix) })
	slices.Sort(names)
	return names
}
