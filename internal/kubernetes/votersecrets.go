package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file fetches the credentials that only voters need. The agent's pod does not name their Secrets, since
// the kubelet of every worker could then read them (ADR 128).

const (
	// refreshEvery is about as often as the kubelet updates a mounted Secret.
	refreshEvery          = time.Minute
	voterSecretRetryAfter = 5 * time.Second
	timeout               = 10 * time.Second

	roleVariable  = "AWS_ROLE_ARN"
	tokenVariable = "AWS_WEB_IDENTITY_TOKEN_FILE"
	awsAudience   = "sts.amazonaws.com"
)

// VoterSecretSource is the client of Kubernetes.
type VoterSecretSource interface {
	VoterSecret(ctx context.Context, name string) (map[string][]byte, error)
	VoterToken(ctx context.Context, audiences ...string) (string, error)
}

// VoterSecrets is safe for concurrent use.
type VoterSecrets struct {
	Source VoterSecretSource
	// AWS and JetStream are the names of Secrets; empty: there is none.
	AWS, JetStream string
	// Dir is a folder in memory that has no other files.
	Dir string

	mu       sync.Mutex
	set      map[string]bool // the variables that have come from the Secret
	fetched  bool
	hasToken bool // AWS gets a token of the voters' account
}

// JetStreamDir returns the folder that gets a file for each key of the Secret JetStream.
func (s *VoterSecrets) JetStreamDir() string { return filepath.Join(s.Dir, "jetstream") }

// PrepareAWS makes the keys of the Secret AWS variables of this process. As with envFrom, those of the pod win. After a
// first success it does not fail, so that a voter can take over the archive while the API server is down.
func (s *VoterSecrets) PrepareAWS(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.setVariables(ctx); !s.fetched {
		return err
	}
	return nil
}

func (s *VoterSecrets) setVariables(ctx context.Context) error {
	if s.AWS == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	data, err := s.Source.VoterSecret(ctx, s.AWS)
	if err != nil {
		return err
	}
	if s.set == nil {
		s.set = map[string]bool{}
	}
	for name, value := range data {
		has := slices.ContainsFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, name+"=") })
		if has && !s.set[name] {
			continue
		}
		if err := os.Setenv(name, string(value)); err != nil {
			return fmt.Errorf("secret %s: key %s: %w", s.AWS, name, err)
		}
		s.set[name] = true
	}
	s.hasToken = s.hasToken || (s.set[roleVariable] && os.Getenv(tokenVariable) == "")
	if s.hasToken {
		if err := s.renewToken(ctx); err != nil {
			return err
		}
	}
	s.fetched = true
	return nil
}

// renewToken does for the voters' account what IRSA does for that of a pod.
func (s *VoterSecrets) renewToken(ctx context.Context) error {
	token, err := s.Source.VoterToken(ctx, awsAudience)
	if err != nil {
		return err
	}
	path := filepath.Join(s.Dir, "aws-token")
	return errors.Join(write(path, []byte(token)), os.Setenv(tokenVariable, path))
}

func (s *VoterSecrets) writeFiles(ctx context.Context) error {
	if s.JetStream == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	data, err := s.Source.VoterSecret(ctx, s.JetStream)
	if err != nil {
		return err
	}
	dir := s.JetStreamDir()
	var errs []error
	for name, content := range data {
		errs = append(errs, write(filepath.Join(dir, name), content))
	}
	files, _ := os.ReadDir(dir) // the folder is missing until the Secret has a key
	for _, f := range files {
		if _, has := data[f.Name()]; !has {
			errs = append(errs, os.Remove(filepath.Join(dir, f.Name())))
		}
	}
	return errors.Join(errs...)
}

// write replaces a file if its content differs.
func write(path string, content []byte) error {
	old, err := os.ReadFile(path)
	if err == nil && bytes.Equal(old, content) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.Replace(path, 0o600, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

func (s *VoterSecrets) refresh(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.setVariables(ctx), s.writeFiles(ctx))
}

// Run keeps the credentials of a voter current, until ctx ends.
func (s *VoterSecrets) Run(ctx context.Context, logger *slog.Logger) {
	for pause := time.Duration(0); timing.Sleep(ctx, pause); {
		pause = refreshEvery
		if err := s.refresh(ctx); err != nil && ctx.Err() == nil {
			logger.Warn("this voter cannot fetch its credentials, and keeps those that it has", "error", err)
			pause = voterSecretRetryAfter
		}
	}
}
