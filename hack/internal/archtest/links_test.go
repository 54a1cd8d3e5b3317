package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	fencedRE  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	headingRE = regexp.MustCompile(`(?m)^#+ (.*)`)
	linkRE    = regexp.MustCompile(`\]\(([^):\s]+)\)`) // without a colon, so no URL
	// sourceRE matches the name of a source file. Other kinds of files count only with a folder, since
	// the pages also name files of the reader.
	sourceRE = regexp.MustCompile("`(\\w[\\w./-]*\\.(?:go|c|h|proto|md)|\\w[\\w.-]*/[\\w./-]*\\.(?:sh|ts|tpl|yaml))`")
	pageRE   = regexp.MustCompile(`\bdocs/[\w/.-]+\.md(#[\w-]+)?`)
	// punctuationRE matches what GitHub leaves out when it makes an anchor of a heading.
	punctuationRE = regexp.MustCompile(`[^\pL\pN _-]`)
)

var checkout = os.DirFS("../../..")

// checkoutFiles returns the paths of all files, without hidden folders and what builds leave.
func checkoutFiles(t *testing.T) (files []string) {
	t.Helper()
	err := fs.WalkDir(checkout, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && d.Name()[0] == '.'
		switch {
		case !d.IsDir():
			files = append(files, name)
		case hidden || d.Name() == "node_modules" || name == "dist":
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func textOf(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(checkout, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// proseOf returns a Markdown file without its blocks of code.
func proseOf(t *testing.T, name string) string {
	t.Helper()
	return fencedRE.ReplaceAllString(textOf(t, name), "")
}

// checkLink reports an error unless the file exists, and has a heading for the anchor.
func checkLink(t *testing.T, from, file, anchor string) {
	t.Helper()
	if _, err := fs.Stat(checkout, file); err != nil {
		t.Errorf("%s refers to %s, which does not exist", from, file)
		return
	}
	if anchor == "" {
		return
	}
	for _, heading := range headingRE.FindAllStringSubmatch(proseOf(t, file), -1) {
		if strings.ReplaceAll(punctuationRE.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-") == anchor {
			return
		}
	}
	t.Errorf("%s refers to %s#%s, but that file has no such heading", from, file, anchor)
}

// Each relative link of a Markdown file leads somewhere, and each source file that it names exists.
func TestLinksOfPages(t *testing.T) {
	t.Parallel()
	files := checkoutFiles(t)
	for _, page := range files {
		if path.Ext(page) != ".md" {
			continue
		}
		text := proseOf(t, page)
		for _, link := range linkRE.FindAllStringSubmatch(text, -1) {
			file, anchor, _ := strings.Cut(link[1], "#")
			if file == "" {
				file = path.Base(page)
			}
			checkLink(t, page, path.Join(path.Dir(page), file), anchor)
		}
		for _, source := range sourceRE.FindAllStringSubmatch(text, -1) {
			// A page may leave out the first folders, and write NAME for a name of the reader's choice.
			matches := func(file string) bool { return strings.HasSuffix("/"+file, "/"+source[1]) }
			if !strings.Contains(source[1], "NAME") && !slices.ContainsFunc(files, matches) {
				t.Errorf("%s names %s, which does not exist", page, source[1])
			}
		}
	}
}

// Messages, comments, alert rules and the chart name only pages that exist.
func TestPagesThatSourcesName(t *testing.T) {
	t.Parallel()
	for _, source := range checkoutFiles(t) {
		if !slices.Contains([]string{".go", ".c", ".h", ".proto", ".ts", ".sh", ".tpl", ".yaml"}, path.Ext(source)) ||
			strings.Contains(source, "/testdata/") {
			continue
		}
		for _, link := range pageRE.FindAllString(textOf(t, source), -1) {
			file, anchor, _ := strings.Cut(link, "#")
			checkLink(t, source, file, anchor)
		}
	}
}

func TestIndexHasEveryPage(t *testing.T) {
	t.Parallel()
	index := proseOf(t, "docs/README.md")
	for _, file := range checkoutFiles(t) {
		page, inDocs := strings.CutPrefix(file, "docs/")
		isPage := inDocs && path.Ext(page) == ".md"
		needsLink := isPage && page != "README.md" && path.Dir(page) != "adr"
		if needsLink && !strings.Contains(index, "("+page+")") {
			t.Errorf("docs/README.md lacks %s", page)
		}
	}
}

func TestArchitectureNamesEveryFolder(t *testing.T) {
	t.Parallel()
	imports, err := Scan(checkout)
	if err != nil {
		t.Fatal(err)
	}
	words := regexp.MustCompile(`\w+`).FindAllString(textOf(t, "ARCHITECTURE.md"), -1)
	for _, pkg := range imports.Packages() {
		if folder := folderOf(pkg); !slices.Contains(words, path.Base(folder)) {
			t.Errorf("ARCHITECTURE.md lacks %s, which has %s", folder, pkg)
		}
	}
}
