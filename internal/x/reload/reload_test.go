package reload

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestValueFollowsItsFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "token")
	must(t, os.Symlink("..data/token", path))
	swap := func(text string) { // as the kubelet does, but all files have the same time
		version := t.TempDir()
		must(t, os.WriteFile(filepath.Join(version, "token"), []byte(text), 0o600))
		must(t, os.Chtimes(filepath.Join(version, "token"), time.Unix(1, 0), time.Unix(1, 0)))
		must(t, os.Symlink(version, filepath.Join(dir, "..tmp")))
		must(t, os.Rename(filepath.Join(dir, "..tmp"), filepath.Join(dir, "..data")))
	}
	write := func(text string) { must(t, os.WriteFile(path, []byte(text), 0o600)) }
	remove := func(string) { must(t, os.Remove(filepath.Join(dir, "..data"))) }
	var loads, reports int
	v := Value[string]{Paths: []string{path}, Report: func(error) { reports++ }}
	v.Load = func() (string, error) {
		loads++
		text, err := os.ReadFile(path)
		if err == nil && len(text) < 3 {
			err = errors.New("too short")
		}
		return string(text), err
	}
	if _, err := v.Get(); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("without a file: %v", err)
	}
	for _, step := range []struct {
		change     func(string)
		text, want string
		reports    int
	}{
		{swap, "one", "one", 0},
		{swap, "two", "two", 0},
		{write, "si", "two", 1},
		{write, "six", "six", 1},
		{write, "ten", "ten", 1},
		{remove, "", "ten", 2},
		{swap, "end", "end", 2},
	} {
		step.change(step.text)
		got, err := v.Get()
		must(t, err)
		refused := v.Err() != nil
		if got != step.want || refused != (step.text != step.want) || reports != step.reports {
			t.Errorf("after %q: %q, %v, %d reports; want %q, %d reports", step.text, got, v.Err(), reports, step.want, step.reports)
		}
	}
	before := loads
	v.Get()
	if loads != before {
		t.Error("an unchanged file was loaded again")
	}
}
