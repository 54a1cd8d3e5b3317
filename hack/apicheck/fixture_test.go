package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// edit changes the module in testdata/release.txtar.
type edit struct {
	// old is replaced by new in file. If old is empty, new is appended. If both are empty, the file is removed.
	file, old, new string
	// finds has the names of the findings that the edit must cause, separated by commas.
	finds string
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// writeModule writes the module with the edits into a new folder.
func writeModule(t *testing.T, edits ...edit) string {
	t.Helper()
	files := map[string]string{
		"go.mod": strings.Replace(string(must(os.ReadFile("../../go.mod"))), "github.com/varve-net/varve", "example.com/varve", 1),
		"go.sum": string(must(os.ReadFile("../../go.sum"))),
	}
	for _, f := range must(txtar.ParseFile("testdata/release.txtar")).Files {
		files[f.Name] = string(f.Data)
	}
	for _, e := range edits {
		switch {
		case e.old == "" && e.new == "":
			delete(files, e.file)
		case e.old == "":
			files[e.file] += e.new + "\n"
		case !strings.Contains(files[e.file], e.old):
			t.Fatalf("%s does not contain %q", e.file, e.old)
		default:
			files[e.file] = strings.ReplaceAll(files[e.file], e.old, e.new)
		}
	}
	descriptor := new(descriptorpb.FileDescriptorProto)
	if err := prototext.Unmarshal([]byte(files["api/api.textproto"]), descriptor); err != nil {
		t.Fatal(err)
	}
	files["api/api.go"] = fmt.Sprintf("package api\n\nconst file_api_proto_rawDesc = %q\n", must(proto.Marshal(descriptor)))
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o755)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// release commits the unchanged module, adds the commit as a release, and returns the folder of its baseline.
func release(t *testing.T) string {
	t.Helper()
	dir := writeModule(t)
	for _, args := range []string{
		"init", "add .", "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -m release",
	} {
		if _, err := execute(t.Context(), dir, "git", strings.Fields(args)...); err != nil {
			t.Fatal(err)
		}
	}
	// The baseline must come from the commit, not from the working tree.
	os.RemoveAll(filepath.Join(dir, "old"))
	if err := add(t.Context(), dir, "HEAD", io.Discard); err != nil {
		t.Fatal(err)
	}
	if err := add(t.Context(), dir, "v9", io.Discard); err == nil || !strings.Contains(err.Error(), `revision "v9"`) {
		t.Errorf("an unknown revision: %v", err)
	}
	return filepath.Join(dir, releasesDir, must(execute(t.Context(), dir, "git", "rev-parse", "--short=8", "HEAD")))
}

// checkEdited checks the edited module against copies of a baseline, which have the names of the releases.
func checkEdited(t *testing.T, baseline string, releases []string, edits []edit) (string, error) {
	t.Helper()
	dir := writeModule(t, edits...)
	for _, name := range releases {
		if err := os.CopyFS(filepath.Join(dir, releasesDir, name), os.DirFS(baseline)); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	err := check(t.Context(), dir, &out)
	return out.String(), err
}
