package link

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// failureFile is a file in the proxy's directory with the reason why the proxy ended. An agent that did not
// start the proxy has no other way to get it.
const failureFile = "failure"

// NoteFailure stores why a proxy ended; nil: it works now.
func NoteFailure(dir string, reason error) error {
	path := filepath.Join(dir, failureFile)
	var err error
	if reason != nil {
		err = os.WriteFile(path, []byte(reason.Error()), 0o600)
	} else {
		err = os.Remove(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("DNS proxy: %w", err)
	}
	return nil
}

// Failure returns the reason stored by NoteFailure, or "".
func Failure(dir string) string {
	reason, err := os.ReadFile(filepath.Join(dir, failureFile))
	if err != nil {
		return ""
	}
	return string(reason)
}
