package gitops

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/input"
)

// sourceOf returns the name of the set for the manifests at some paths. Each clone of a repository gives the same name.
// The error says why there is none.
func sourceOf(ctx context.Context, paths []string, namespace string) (string, error) {
	if len(paths) > 1 {
		return "", errors.New("several paths have no set of their own")
	}
	info, err := os.Stat(paths[0])
	isFileOrFolder := err == nil && (info.IsDir() || info.Mode().IsRegular())
	if paths[0] == input.StdinPath || !isFileOrFolder {
		return "", errors.New("a stream has no set of its own")
	}
	resolved, err := folderRealPath(paths[0])
	if err != nil {
		return "", err
	}
	dir := resolved
	if !info.IsDir() {
		dir = filepath.Dir(resolved)
	}
	place, err := placeOf(ctx, resolved, topOf(dir))
	if err != nil {
		return "", err
	}
	if namespace != "" { // the same files give other objects in each namespace
		place = namespace + "@" + place
	}
	return setNameOf(place), nil
}

// placeOf returns REPOSITORY/PATH, or HOST/PATH for a path that other clones do not have. top is that of its working tree, or "".
func placeOf(ctx context.Context, resolved, top string) (string, error) {
	remote, err := remoteOf(ctx, top)
	if err != nil {
		return "", fmt.Errorf("git does not name the repository: %w", err)
	}
	host, err := os.Hostname()
	if remote == "" || folderIsIgnored(ctx, top, resolved) {
		return path.Join(host, resolved), err
	}
	repository := repositoryOf(remote)
	if local, isLocal := localPathOf(remote, top); isLocal {
		repository = path.Join(host, strings.TrimSuffix(local, ".git"))
	}
	return path.Join(repository, strings.TrimPrefix(resolved, top)), err
}

// folderIsIgnored reports whether git ignores a path, as it often does with generated manifests.
func folderIsIgnored(ctx context.Context, top, resolved string) bool {
	_, err := git(ctx, top, "check-ignore", "--quiet", "--", resolved)
	return err == nil && resolved != top
}

// localPathOf returns the absolute path of a remote on this machine. For git, only a colon before any slash names a host.
func localPathOf(remote, top string) (_ string, isLocal bool) {
	remote = strings.TrimPrefix(remote, "file://")
	if first, _, _ := strings.Cut(remote, "/"); strings.Contains(first, ":") {
		return "", false
	}
	if filepath.IsAbs(remote) {
		return filepath.Clean(remote), true
	}
	return filepath.Join(top, remote), true
}

// remoteOf returns the URL of the remote origin, or of the only remote. It is "" if there is no such remote.
func remoteOf(ctx context.Context, top string) (string, error) {
	if top == "" {
		return "", nil
	}
	list, err := git(ctx, top, "remote")
	names := strings.Fields(list)
	if slices.Contains(names, "origin") {
		names = []string{"origin"}
	}
	if err != nil || len(names) != 1 {
		return "", err
	}
	remote, err := git(ctx, top, "remote", "get-url", "--", names[0])
	return strings.TrimSpace(remote), err
}

// usualPorts are those of git's protocols.
var usualPorts = []string{"", "22", "80", "443", "9418"}

// repositoryOf returns HOST/PATH of a remote on another machine, whatever its protocol is. The result has no user, password or query.
func repositoryOf(remote string) string {
	if !strings.Contains(remote, "://") { // [USER@]HOST:PATH
		remote = "ssh://" + strings.Replace(remote, ":", "/", 1)
	}
	u, err := url.Parse(remote)
	if err != nil { // it may have a password, so no part of it may enter the log
		return fmt.Sprintf("git-%.6x", sha256.Sum256([]byte(remote[strings.LastIndex(remote, "@")+1:])))
	}
	host := strings.ToLower(u.Hostname())
	if !slices.Contains(usualPorts, u.Port()) {
		host += "_" + u.Port()
	}
	return strings.TrimSuffix(path.Join(host, u.Path), ".git")
}

// setNameOf makes the name of a set from a text. Different texts give different names.
func setNameOf(text string) string {
	if fsm.CheckSetName(text) == nil {
		return text
	}
	const keptBytes = 110
	return fmt.Sprintf("%.6x-%.*s", sha256.Sum256([]byte(text)), keptBytes, fsm.SetNameFrom(text))
}
