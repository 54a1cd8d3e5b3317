package bugtool

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// Whatever the names in an archive are, only the log and the flows are unpacked, and nothing stays afterwards.
func FuzzOpen(f *testing.F) {
	f.Add("bug/"+logFile, "bug/"+flowsFile, []byte("content"), uint16(0))
	f.Add("bug/../"+logFile, "/"+logFile, []byte{}, uint16(30))
	f.Add("a/"+logFile, "b/"+logFile, []byte("twice"), uint16(0))
	archive, temporary := filepath.Join(f.TempDir(), "bug.tar.gz"), f.TempDir()
	f.Setenv("TMPDIR", temporary)
	f.Fuzz(func(t *testing.T, first, second string, content []byte, cut uint16) {
		var packed bytes.Buffer
		z, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression)
		files := tar.NewWriter(z)
		for _, name := range []string{first, second} {
			if files.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))}) == nil {
				_, _ = files.Write(content) // a folder has none
			}
		}
		_, _ = files.Close(), z.Close()
		if err := os.WriteFile(archive, packed.Bytes()[:max(packed.Len()-int(cut), 0)], 0o600); err != nil {
			t.Fatal(err)
		}
		if a, err := Open(archive); err == nil && a != nil {
			if got, err := os.ReadFile(a.Log); err != nil || !bytes.Equal(got, content) {
				t.Errorf("the log is %q, %v; want %q", got, err, content)
			}
			err := fs.WalkDir(os.DirFS(a.dir), ".", func(name string, e fs.DirEntry, err error) error {
				expected := name == logFile || name == flowsFile
				if err == nil && !e.IsDir() && !expected {
					t.Errorf("%s was unpacked", name)
				}
				return err
			})
			if err := errors.Join(err, a.Close()); err != nil {
				t.Error(err)
			}
		}
		if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
			t.Errorf("%v stays, %v", left, err)
		}
	})
}
