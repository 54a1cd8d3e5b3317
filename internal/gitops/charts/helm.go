// Package charts fetches and renders Helm charts with the user's own helm.
//
// Its input comes from manifests that nobody has reviewed. So helm gets only checked names, each after "=" or "--", and
// copies of the chart and its values. It gets no kubeconfig, no plugin and no post-renderer.
package charts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/input"
)

const (
	// maxSeconds is how long one run of helm may take.
	maxSeconds = 120
	// workers is how many runs there are at a time.
	workers = 4
)

// Helm runs helm for one command. It fetches each chart once, and renders each release once, so that both sides of a
// comparison get the same. Its methods may be called concurrently.
type Helm struct {
	program string
	cache   string
	timeout time.Duration
	slots   chan struct{}

	fetched  sync.Map // by Source
	rendered sync.Map // by the digest of the input
}

// New finds helm in $PATH, and makes the folder for the cache.
func New() (*Helm, error) {
	program, err := exec.LookPath("helm")
	if err != nil {
		return nil, errors.New("the program helm is not in $PATH; install Helm, or give the rendered output of the charts")
	}
	cache, err := os.UserCacheDir()
	if err == nil {
		cache = filepath.Join(cache, "varve", "charts")
		err = os.MkdirAll(cache, 0o700)
	}
	if err != nil {
		return nil, fmt.Errorf("the cache of charts: %w; set $XDG_CACHE_HOME to a folder that you can write", err)
	}
	return &Helm{program: program, cache: cache, timeout: maxSeconds * time.Second, slots: make(chan struct{}, workers)}, nil
}

// once returns what f returns for the first caller with this key.
func once[T any](results *sync.Map, key any, f func() (T, error)) (T, error) {
	result, _ := results.LoadOrStore(key, sync.OnceValues(f))
	return result.(func() (T, error))()
}

// inFolder waits for a worker, and calls f with an empty temporary folder.
func (h *Helm) inFolder(f func(dir string) ([]byte, error)) ([]byte, error) {
	h.slots <- struct{}{}
	defer func() { <-h.slots }()
	dir, err := os.MkdirTemp("", "varve-helm-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a folder that stays changes no result
	return f(dir)
}

var errOutput = fmt.Errorf("helm prints more than the limit of %d MiB", input.MaxBytes>>20)

// run returns the output of helm. dir is a temporary folder. The error is one line.
func (h *Helm) run(ctx context.Context, dir string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, h.timeout, fmt.Errorf("helm takes longer than the limit of %s", h.timeout))
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stdout, stderr := &limitedBuffer{stop: stop}, &limitedBuffer{stop: stop}
	cmd := exec.CommandContext(ctx, h.program, args...)
	cmd.Env = environment(dir)
	cmd.Stdout = stdout
	cmd.Stderr = stderr
	cmd.WaitDelay = time.Second // a child of helm may keep the pipes open
	err := cmd.Run()
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err == nil:
		return stdout.data, nil
	}
	reason := reasonIn(string(stderr.data), dir)
	if reason == "" {
		return nil, fmt.Errorf("helm %s: %w", args[0], err)
	}
	return nil, &refusal{args[0], reason}
}

// refusal is the error with which helm has ended by itself.
type refusal struct{ command, reason string }

func (r *refusal) Error() string { return fmt.Sprintf("helm %s: %.400s", r.command, r.reason) }

func isRefusal(err error) bool {
	_, ok := errors.AsType[*refusal](err)
	return ok
}

// reasonIn returns helm's last message as one line without control characters.
func reasonIn(stderr, dir string) string {
	if _, after, ok := strings.Cut("\n"+stderr, "\nError: "); ok {
		stderr = after
	}
	stderr, _, _ = strings.Cut(stderr, "Use --debug flag")
	stderr = strings.ReplaceAll(stderr, dir+"/", "")
	return strings.Join(strings.FieldsFunc(stderr, func(r rune) bool { return r <= ' ' || (r >= 0x7f && r <= 0xa0) }), " ")
}

// environment leaves helm the user's proxies, CAs and logins to registries.
func environment(dir string) []string {
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		hasLogins := name == "HELM_REGISTRY_CONFIG" || name == "HELM_CONFIG_HOME"
		return !hasLogins && (strings.HasPrefix(name, "HELM_") || strings.HasPrefix(name, "KUBE"))
	})
	return append(env,
		"KUBECONFIG="+filepath.Join(dir, "no-kubeconfig"),
		"HELM_NO_PLUGINS=1",
		"HELM_PLUGINS="+filepath.Join(dir, "no-plugins"), // getters ignore HELM_NO_PLUGINS
		"HELM_REPOSITORY_CONFIG="+filepath.Join(dir, "no-repositories"),
		"HELM_CACHE_HOME="+filepath.Join(dir, "cache"),
	)
}

// limitedBuffer stops a program that prints too much.
type limitedBuffer struct {
	data []byte
	stop context.CancelCauseFunc
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > input.MaxBytes {
		b.stop(errOutput)
		return 0, errOutput
	}
	b.data = append(b.data, p...)
	return len(p), nil
}
