// Package reload keeps credentials up to date with their files, and keeps the last good ones while the files are bad.
package reload

import (
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"
)

// clockTick is more than the step of the clock that the kernel uses for files. A file that is younger may change again,
// and keep its time.
const clockTick = 20 * time.Millisecond

// Value is something that is read from files. It is safe for concurrent use, and runs no goroutine.
type Value[T any] struct {
	// Paths are the files. They may be missing. Links are followed, so a Secret that the kubelet updates counts as a
	// change. A pipe never changes, since it can be read only once.
	Paths []string
	// Load reads and checks the files. It is never called twice at once. Its errors must not contain secrets.
	Load func() (T, error)
	// Report is called when Err gets a new error. It may be nil, and must not use the Value.
	Report func(error)

	mu      sync.Mutex
	value   T
	loaded  bool          // Load has succeeded at least once
	err     error         // of the last Load
	files   []fs.FileInfo // before the last Load; nil for what is no regular file
	settled bool          // each later change shows in files
}

// Get loads the files if they have changed, and returns the last good value. It fails only if there has never been one.
func (v *Value[T]) Get() (T, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.refresh()
	if !v.loaded {
		return v.value, v.err
	}
	return v.value, nil
}

// Err loads the files if they have changed. It returns an error while Get returns an older value than the files have.
func (v *Value[T]) Err() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.loaded {
		return nil
	}
	v.refresh()
	return v.err
}

func (v *Value[T]) refresh() {
	files, settled := stat(v.Paths)
	// After an error it always loads, since the remedy may be another owner or mode.
	if v.err == nil && v.settled && slices.EqualFunc(files, v.files, unchanged) {
		return
	}
	v.files = files
	v.settled = settled
	value, err := v.Load()
	switch {
	case err == nil:
		v.value = value
		v.loaded = true
	case v.loaded:
		err = fmt.Errorf("the previous credentials stay in use until you correct the new ones: %w", err)
		isNew := v.err == nil || v.err.Error() != err.Error()
		if isNew && v.Report != nil {
			v.Report(err)
		}
	}
	v.err = err
}

func stat(paths []string) (files []fs.FileInfo, settled bool) {
	now := time.Now()
	files = make([]fs.FileInfo, len(paths))
	settled = true
	for i, path := range paths {
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() {
			continue // Load reports it, if it needs the file
		}
		files[i] = info
		if now.Sub(info.ModTime()).Abs() < clockTick {
			settled = false
		}
	}
	return files, settled
}

func unchanged(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}
