package filelock

import (
	"context"
	"errors"
	"os"
	"testing"
)

func TestOneHolderAtATime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	open := func() *os.File {
		f, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	first, second := open(), open()
	if Held(dir) || Held(dir+"/missing") {
		t.Error("a path is held before anybody has locked it")
	}
	if err := Try(first); err != nil || !Held(dir) {
		t.Fatalf("the first lock: %v, held %t", err, Held(dir))
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if tried, waited := Try(second), Wait(ended, second); !errors.Is(tried, ErrLocked) || !errors.Is(waited, ErrLocked) {
		t.Fatalf("while another file has the lock: Try %v, Wait %v", tried, waited)
	}
	locked := make(chan error)
	go func() { locked <- Wait(t.Context(), second) }()
	first.Close()
	if err := <-locked; err != nil || !Held(dir) {
		t.Errorf("after the first file was closed: %v, held %t", err, Held(dir))
	}
}
