//go:build linux

package proxy

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
)

func TestAProxyEndsWithItsStateDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		change func(dir string) error
		ends   bool
	}{
		"a new file": {func(dir string) error { return os.WriteFile(filepath.Join(dir, "rules"), nil, 0o600) }, false},
		"removed":    {os.Remove, true},
		"replaced":   {func(dir string) error { return errors.Join(os.Rename(dir, dir+".old"), os.Mkdir(dir, 0o700)) }, true},
		"made again": {func(dir string) error { return errors.Join(os.Remove(dir), os.Mkdir(dir, 0o700)) }, true},
	} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*watchEvery)
			defer cancel()
			ended := make(chan error, 1)
			go func() { ended <- watchDir(ctx, dir) }()
			synctest.Wait()
			if err := c.change(dir); err != nil {
				t.Fatal(err)
			}
			if err := <-ended; (err != nil) != c.ends {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
