package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

type voterSecretSource struct {
	data   map[string][]byte
	err    error
	tokens int
}

func (s *voterSecretSource) VoterSecret(context.Context, string) (map[string][]byte, error) {
	return s.data, s.err
}

func (s *voterSecretSource) VoterToken(_ context.Context, audiences ...string) (string, error) {
	s.tokens++
	return fmt.Sprint(audiences, s.tokens), s.err
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if string(got) != want {
		t.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

func TestVariablesForAWS(t *testing.T) {
	t.Setenv("AWS_REGION", "of the pod")
	for _, name := range []string{roleVariable, tokenVariable} {
		t.Setenv(name, "")
		os.Unsetenv(name)
	}
	down := errors.New("the API server is down")
	from := &voterSecretSource{data: map[string][]byte{"AWS_REGION": []byte("of the Secret"), roleVariable: []byte("role")}, err: down}
	s := &VoterSecrets{Source: from, AWS: "bucket", Dir: t.TempDir()}
	if err := s.PrepareAWS(t.Context()); !errors.Is(err, down) {
		t.Errorf("without the Secret: %v", err)
	}
	for _, from.err = range []error{nil, nil, down} {
		if err := s.PrepareAWS(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if os.Getenv("AWS_REGION") != "of the pod" || os.Getenv(roleVariable) != "role" {
		t.Errorf("region %q, role %q", os.Getenv("AWS_REGION"), os.Getenv(roleVariable))
	}
	wantFile(t, os.Getenv(tokenVariable), "[sts.amazonaws.com] 2")
}

func TestFilesFollowTheSecret(t *testing.T) {
	from := new(voterSecretSource)
	s := &VoterSecrets{Source: from, JetStream: "nats", Dir: t.TempDir()}
	for _, *from = range []voterSecretSource{
		{data: map[string][]byte{"token": []byte("old"), "nkey": []byte("old")}},
		{data: map[string][]byte{"token": []byte("new")}},
		{err: errors.New("the API server is down")},
	} {
		if err := s.refresh(t.Context()); !errors.Is(err, from.err) {
			t.Fatal(err)
		}
	}
	wantFile(t, filepath.Join(s.JetStreamDir(), "token"), "new")
	wantFile(t, filepath.Join(s.JetStreamDir(), "nkey"), "")
}
