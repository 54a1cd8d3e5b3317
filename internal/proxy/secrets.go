package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// This file reads the secrets that this node's HTTP rules name, and gives them to the proxy (ADR 162). They never enter
// the log or the state directory.

const (
	// DefaultDir has the secrets of a node without an orchestrator.
	DefaultDir = "/etc/varve/secrets"
	// readTimeout limits the reading of some secrets. A round waits for new ones.
	readTimeout = 2 * time.Second
	// retryAfter is the longest pause after a secret could not be read.
	retryAfter = 5 * time.Second
)

// SecretSource has the secrets.
type SecretSource struct {
	// Read returns the value of a secret. The error is fs.ErrNotExist if there is none, and never has a part of a value.
	Read func(ctx context.Context, namespace, name string) ([]byte, error)
	// Every is how often a secret is read again.
	Every time.Duration
}

// SecretFiles returns the source that has each secret in a file NAMESPACE/NAME of a folder.
func SecretFiles(dir string) SecretSource {
	return SecretSource{Every: time.Second, Read: func(_ context.Context, namespace, name string) ([]byte, error) {
		text, err := input.ReadFile(filepath.Join(dir, namespace, name))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w; write the value into that file", err)
		}
		return text, err
	}}
}

// SecretKeeper is the part that keeps the proxy's file up to date.
type SecretKeeper struct {
	Source SecretSource
	Path   string // of the proxy's file

	needs chan struct{} // wakes Run when the rules begin to name secrets

	mu       sync.Mutex
	wanted   map[string]bool // by NAMESPACE/NAME; false: each rule that names it has a fallback
	values   policy.SecretValues
	problems map[string]error
	written  policy.SecretValues // nil: the file must be written
	writeErr error
}

var (
	_ component.Starter  = (*SecretKeeper)(nil)
	_ component.Follower = (*SecretKeeper)(nil)
)

// Start takes over the values of the last agent, which hold while the source does not answer.
func (k *SecretKeeper) Start(context.Context) error {
	k.needs, k.problems, k.values = make(chan struct{}, 1), map[string]error{}, policy.SecretValues{}
	earlier, _ := link.ReadSecrets(k.Path) // the first round replaces a damaged file
	maps.Copy(k.values, earlier)
	return nil
}

// Follow reads the secrets that the rules name for the first time.
func (k *SecretKeeper) Follow(ctx context.Context, now component.Enforced) {
	wanted := wantedBy(now.Tables)
	k.mu.Lock()
	added := slices.DeleteFunc(slices.Collect(maps.Keys(wanted)), func(secret string) bool {
		_, had := k.wanted[secret]
		return had
	})
	k.wanted = wanted
	k.mu.Unlock()
	k.read(ctx, added)
	if len(added) > 0 {
		select {
		case k.needs <- struct{}{}:
		default:
		}
	}
}

func wantedBy(tables *projections.Tables) map[string]bool {
	wanted := map[string]bool{}
	for row := range tables.Requests.All() {
		if !strings.Contains(string(row.Value), `"secret":`) { // spares most rows the parser
			continue
		}
		rules, err := policy.ParseL7Rules(string(row.Value))
		if err != nil { // the proxy reports that
			continue
		}
		for _, rule := range rules.HTTP {
			for _, h := range rule.Headers {
				wanted[h.Secret] = wanted[h.Secret] || h.Fallback == ""
			}
		}
	}
	delete(wanted, "")
	return wanted
}

// Run reads the secrets again and again, while the rules name some.
func (k *SecretKeeper) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		k.mu.Lock()
		idle, failing := len(k.wanted) == 0, len(k.problems) > 0
		k.mu.Unlock()
		pause := k.Source.Every
		if failing {
			pause = min(pause, retryAfter)
		}
		if idle {
			select {
			case <-k.needs:
			case <-ctx.Done():
			}
		} else if timing.Sleep(ctx, pause) {
			k.read(ctx, k.names())
		}
	}
	return nil
}

func (k *SecretKeeper) names() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Sorted(maps.Keys(k.wanted))
}

// read reads some secrets, and writes the file if anything has changed.
func (k *SecretKeeper) read(ctx context.Context, secrets []string) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var reading sync.WaitGroup
	for _, secret := range secrets {
		reading.Go(func() {
			namespace, name, _ := strings.Cut(secret, "/")
			text, err := k.Source.Read(ctx, namespace, name)
			k.note(secret, strings.TrimSpace(string(text)), err)
		})
	}
	reading.Wait()
	k.write()
}

// note stores the result of a read. If the source does not answer, the secret keeps its value.
func (k *SecretKeeper) note(secret, value string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err == nil {
		err = policy.CheckSecretValue(value)
	}
	delete(k.problems, secret)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case err == nil:
		k.values[secret] = value
	case missing && !k.wanted[secret]:
		k.values[secret] = ""
	case missing:
		k.values[secret], k.problems[secret] = "", err
	case errors.Is(err, policy.ErrInvalid):
		delete(k.values, secret)
		k.problems[secret] = err
	default:
		k.problems[secret] = err
	}
}

func (k *SecretKeeper) write() {
	k.mu.Lock()
	defer k.mu.Unlock()
	unwanted := func(secret string) bool {
		_, is := k.wanted[secret]
		return !is
	}
	maps.DeleteFunc(k.values, func(secret, _ string) bool { return unwanted(secret) })
	maps.DeleteFunc(k.problems, func(secret string, _ error) bool { return unwanted(secret) })
	if k.written != nil && maps.Equal(k.written, k.values) {
		return
	}
	k.written, k.writeErr = nil, link.WriteSecrets(k.Path, k.values)
	if k.writeErr == nil {
		k.written = maps.Clone(k.values)
	}
}

// Check is the line of `varve status`. It is no part of the node's health, or a team's policy could make its node unready.
func (k *SecretKeeper) Check(context.Context) (string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var problems []string
	for _, secret := range slices.Sorted(maps.Keys(k.problems)) {
		effect := "rules that name it match no request"
		if k.values[secret] != "" {
			effect = "rules keep its last value"
		}
		problems = append(problems, fmt.Sprintf("%s cannot be read, so %s: %v", secret, effect, k.problems[secret]))
	}
	if len(problems) > 0 {
		return "", cmp.Or(k.writeErr, errors.New(strings.Join(problems, "; ")))
	}
	return fmt.Sprintf("this node has read all secrets of its HTTP rules: %d", len(k.wanted)), k.writeErr
}
