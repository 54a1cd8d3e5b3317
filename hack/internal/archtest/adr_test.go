package archtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// adrReference matches the number or the file name of an ADR in a comment, a document or a link.
var adrReference = regexp.MustCompile(`(?:\bADR \[?|\badr/)(\d+)(-[\w.-]+\.md)?|\]\((\d{4})(-[\w.-]+\.md)`)

// adrFiles returns the names of the files of all ADRs.
func adrFiles(t *testing.T, repository fs.FS) []string {
	t.Helper()
	files, err := fs.Glob(repository, "docs/adr/[0-9]*.md")
	if err != nil || len(files) == 0 {
		t.Fatalf("docs/adr has %d ADRs: %v", len(files), err)
	}
	for i, file := range files {
		files[i] = path.Base(file)
	}
	return files
}

func TestIndexListsEveryADR(t *testing.T) {
	t.Parallel()
	repository := os.DirFS("../../..")
	index, err := fs.ReadFile(repository, "docs/adr/README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range adrFiles(t, repository) {
		if !strings.Contains(string(index), "("+file+")") {
			t.Errorf("docs/adr/README.md does not list %s; add it under its subject", file)
		}
	}
}

func TestReferencesToADRsExist(t *testing.T) {
	t.Parallel()
	repository := os.DirFS("../../..")
	files := adrFiles(t, repository)
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return unlessGone(err)
		}
		hidden := name != "." && entry.Name()[0] == '.'
		if entry.IsDir() && (hidden || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if !slices.Contains([]string{".md", ".go", ".c", ".h", ".proto", ".yaml", ".sh"}, path.Ext(name)) {
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		for _, reference := range unknownADRs(string(text), files) {
			t.Errorf("%s refers to %q, which is not in docs/adr", name, reference)
		}
		return unlessGone(err)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// unlessGone ignores a file that another program has removed during the walk.
func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// unknownADRs returns the references in a text that match none of the files.
func unknownADRs(text string, files []string) (unknown []string) {
	for line := range strings.Lines(text) {
		// This is much faster than the regular expression.
		if !strings.Contains(line, "ADR") && !strings.Contains(line, "adr/") && !strings.Contains(line, "](0") {
			continue
		}
		for _, match := range adrReference.FindAllStringSubmatch(line, -1) {
			prefix := fmt.Sprintf("%04s%s", match[1]+match[3], match[2]+match[4])
			if !slices.ContainsFunc(files, func(file string) bool { return strings.HasPrefix(file, prefix) }) {
				unknown = append(unknown, match[0])
			}
		}
	}
	return unknown
}
