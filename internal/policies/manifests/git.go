package manifests

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
)

// The modes of git's trees that are no files.
const (
	modeLink      = "120000"
	modeSubmodule = "160000"
)

// checkout is a temporary folder with the manifests of a revision. It has all of them, since a kustomization may list
// files outside of the path that was asked for.
type checkout struct {
	revision   string
	root, path string
	remotes    []string
	// submodules has the commit of each submodule in the path.
	submodules map[string]string
}

// blob is a file or link in a tree of git.
type blob struct {
	id, path string
	link     bool
	size     int
}

func (c *checkout) remove() { _ = os.RemoveAll(c.root) } // a temporary folder that stays does no harm

func git(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Stdin = stdin
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		err = errors.New(string(bytes.TrimSpace(exit.Stderr)))
	}
	return out, err
}

// checkOut reads REVISION:PATH as git does. REVISION alone means the working directory at that revision.
func checkOut(ctx context.Context, name string) (*checkout, error) {
	revision, within, hasPath := strings.Cut(name, ":")
	if revision == "" || strings.HasPrefix(revision, "-") {
		return nil, fmt.Errorf("%q: is no file, folder or git revision", name)
	}
	prefix, err := git(ctx, nil, "rev-parse", "--show-prefix")
	if err != nil {
		return nil, fmt.Errorf("%s: is no file or folder, and git cannot be asked: %w", name, err)
	}
	id, err := git(ctx, nil, "rev-parse", "--verify", "--quiet", "--end-of-options", revision+"^{tree}")
	if err != nil {
		return nil, fmt.Errorf("%s: is no file, folder or git revision; a shallow clone may have to fetch it first", name)
	}
	if first, _, _ := strings.Cut(within, "/"); !hasPath || first == "." || first == ".." {
		within = path.Join(strings.TrimSuffix(string(prefix), "\n"), within)
	}
	within = path.Clean(within)
	if !filepath.IsLocal(within) {
		return nil, fmt.Errorf("%s: the path is outside of the repository", name)
	}
	c := &checkout{revision: revision, submodules: map[string]string{}}
	urls, _ := git(ctx, nil, "config", "--get-regexp", `^remote\..*\.url$`) // it fails if there is none
	c.remotes = slices.DeleteFunc(strings.Fields(string(urls)), func(word string) bool { return strings.HasPrefix(word, "remote.") })
	blobs, err := c.list(ctx, string(bytes.TrimSpace(id)), within)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	c.root, err = os.MkdirTemp("", "varve-diff-")
	if err != nil {
		return nil, err
	}
	c.path = filepath.Join(c.root, within)
	if err := c.write(ctx, blobs, within); err != nil {
		c.remove()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return c, nil
}

// list returns the manifests and links of a tree, and the file that was asked for.
func (c *checkout) list(ctx context.Context, id, within string) (blobs []blob, err error) {
	out, err := git(ctx, nil, "ls-tree", "-r", "-l", "-z", "--full-tree", id)
	if err != nil {
		return nil, err
	}
	exists, total, names := within == ".", 0, []string{}
	for entry := range strings.SplitSeq(string(out), "\x00") {
		head, name, _ := strings.Cut(entry, "\t")
		fields := strings.Fields(head) // mode, type, id, size
		if len(fields) != 4 {
			continue
		}
		inside := within == "." || strings.HasPrefix(name+"/", within+"/")
		behindLink := fields[0] == modeLink && strings.HasPrefix(within, name+"/")
		exists = exists || inside || behindLink
		size, _ := strconv.Atoi(fields[3]) // a submodule has none
		switch {
		case fields[0] == modeSubmodule && inside:
			c.submodules[name] = fields[2]
		case fields[0] != modeSubmodule:
			blobs, names = append(blobs, blob{fields[2], name, fields[0] == modeLink, size}), append(names, name)
		}
	}
	needed := gitops.Needed(names)
	blobs = slices.DeleteFunc(blobs, func(b blob) bool { return !b.link && b.path != within && !needed[b.path] })
	for _, b := range blobs {
		total += b.size
	}
	if !exists {
		return nil, fmt.Errorf("the revision has no %s; for a side without any object give %s", within, os.DevNull)
	}
	if total > input.MaxTotalBytes {
		return nil, fmt.Errorf("the revision has more than %d MiB of manifests; check out the folder, and name that", input.MaxTotalBytes>>20)
	}
	return blobs, nil
}

// write puts the blobs into the folder. No name or link can make it write anywhere else.
func (c *checkout) write(ctx context.Context, blobs []blob, within string) error {
	var ids bytes.Buffer
	for _, b := range blobs {
		fmt.Fprintln(&ids, b.id)
	}
	out, err := git(ctx, &ids, "cat-file", "--batch")
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(c.root)
	if err != nil {
		return err
	}
	defer root.Close()
	r := bufio.NewReader(bytes.NewReader(out))
	for _, b := range blobs {
		data := make([]byte, b.size+1) // a line feed follows
		var head string
		head, err = r.ReadString('\n')
		if strings.HasSuffix(head, " missing\n") { // as in a partial clone without its server
			data, b.size = []byte("\x00"+head), len(head) // it cannot be parsed, and changes with the file
		} else if err == nil {
			_, err = io.ReadFull(r, data)
		}
		if err = cmp.Or(err, root.MkdirAll(path.Dir(b.path), 0o700)); err == nil && b.link {
			err = root.Symlink(string(data[:b.size]), b.path)
		} else if err == nil {
			err = root.WriteFile(b.path, data[:b.size], 0o600)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", b.path, err)
		}
	}
	if _, err := root.Lstat(within); err != nil { // a folder without manifests
		return root.MkdirAll(within, 0o700)
	}
	return nil
}
