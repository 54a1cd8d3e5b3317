package gitops

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

var (
	proseSuffixes = []string{
		".md", ".mdx", ".rst", ".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".ico", ".pdf", ".mp4", ".woff", ".woff2", ".ttf", ".drawio",
	}
	// templateSuffixes are those of files from which other tools make manifests.
	templateSuffixes = []string{
		".j2", ".jinja", ".jinja2", ".tpl", ".tmpl", ".gotmpl", ".template", ".tftpl", ".tf", ".jsonnet", ".libsonnet", ".cue", ".erb", ".in",
	}
	cipherSuffixes = []string{".age", ".gpg", ".enc"}

	// mentionsPolicy matches the kind of a policy, or a setting or function for one.
	mentionsPolicy = regexp.MustCompile(`(?i)kind\W{1,8}\w*(networkpolicy|cidrgroup)|network_?polic\w*["']?\s*[:"{(]`)
	// mentionsDeployed matches the kinds that a comparison reads.
	mentionsDeployed = regexp.MustCompile(`kind"?: *["']?(Pod|CronJob|DaemonSet|Deployment|Job|StatefulSet|` +
		`Namespace|Service|EndpointSlice|HelmRelease|Kustomization|Application(Set)?|Component|ENC)\b`)
)

// isProse reports whether a file is for people. Helm renders each template, whatever its suffix.
func isProse(path string) bool {
	return filepath.Base(filepath.Dir(path)) != "templates" && slices.Contains(proseSuffixes, strings.ToLower(filepath.Ext(path)))
}

func isCipher(path string) bool {
	ext := filepath.Ext(path)
	return slices.Contains(cipherSuffixes, ext) && isManifest(strings.TrimSuffix(path, ext))
}

// Needed returns the files of a repository that [Find] may read, so that a checkout can leave out the others.
func Needed(paths []string) map[string]bool {
	homes, needed := map[string]bool{}, map[string]bool{}
	for _, path := range paths {
		if name := filepath.Base(path); name == chartFile || slices.Contains(kustomizationNames, name) {
			homes[filepath.Dir(path)] = true
		}
	}
	for _, path := range paths {
		ext := filepath.Ext(path)
		byExtension := slices.Contains(templateSuffixes, ext) || slices.Contains([]string{".env", ".properties", sourceIgnore}, ext)
		byName := isManifest(path) || isCipher(path) || byExtension
		needed[path] = byName ||
			(!isProse(path) && slices.ContainsFunc(upwards(filepath.Dir(path)), func(dir string) bool { return homes[dir] }))
	}
	return needed
}

// leftOut notes what the argument has and no root uses. It returns what of that may hold policy.
func (r *reader) leftOut(used map[string]bool) (parts []Part) {
	touched := map[string]bool{}
	for path := range used {
		for ; !touched[path]; path = filepath.Dir(path) {
			touched[path] = true
		}
	}
	isTouched := func(path string) bool { return touched[realPath(path)] }
	hasUnread := func(dir string) bool {
		return slices.ContainsFunc(filesBelow(dir), func(path string) bool { return isManifest(path) && !isTouched(path) })
	}
	skipped := slices.DeleteFunc(slices.Clone(r.skipped), func(dir string) bool { return isTouched(dir) || !hasUnread(dir) })
	if len(skipped) > 0 && r.Complete {
		r.passOver("subfolders have manifests too: %s; give --recursive to read them, or --recursive=false to leave them out", r.listOf(skipped))
	} else if len(skipped) > 0 {
		r.passOver("subfolders are not read: %s; name them, or give --recursive", r.listOf(skipped))
	}
	if len(r.units) == 1 && r.units[0].kind == namedFile {
		return nil
	}
	for _, u := range r.units {
		if u.kind != kustomization || r.Aside {
			continue
		}
		files, folders, _ := list(u.dir) // the walk has listed it
		files = slices.DeleteFunc(files, func(path string) bool { return !isManifest(path) })
		if unlisted := slices.DeleteFunc(slices.Concat(files, folders), isTouched); len(unlisted) > 0 {
			r.notef("not read, since %s does not list them: %s", r.shown(kustomizationIn(u.dir)), r.listOf(unlisted))
		}
	}
	if !r.Aside {
		return nil
	}
	for _, path := range filesBelow(r.dir) {
		dir := filepath.Dir(path)
		switch {
		case used[realPath(path)], r.charts != "" && within(r.charts, path):
		case slices.ContainsFunc(r.skipped, func(skipped string) bool { return within(realPath(skipped), path) }):
		case slices.ContainsFunc(upwards(dir), func(dir string) bool { return used[dir] && isChart(dir) }):
		case isManifest(path) && used[dir]:
			parts = append(parts,
				r.gap(Unlisted, path, 0, "is not read, since the kustomization beside it does not list it", "", r.relative(path), r.content(path)))
		case isCipher(path):
			parts = append(parts, r.gap(Aside, path, 0, "is encrypted", "", r.content(path)))
		case isManifest(path) && r.matches(path, mentionsPolicy, mentionsDeployed):
			parts = append(parts, r.gap(Aside, path, 0, "nothing that was read deploys it", "", r.relative(path), r.content(path)))
		case slices.Contains(templateSuffixes, filepath.Ext(path)) && r.matches(path, mentionsPolicy):
			parts = append(parts, r.gap(Aside, path, 0, "is a template", "compare its output", r.content(path)))
		}
	}
	for i := range parts {
		parts[i].Stray = parts[i].Paths[0]
	}
	return parts
}

func (r *reader) matches(path string, patterns ...*regexp.Regexp) bool {
	path = realPath(path)
	if !r.mayRead(path) {
		return false
	}
	f := r.read(path)
	return f.problem != nil || slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.Match(f.text) })
}

func (r *reader) listOf(paths []string) string {
	for i, path := range paths {
		paths[i] = r.shown(filepath.Join(realPath(filepath.Dir(path)), filepath.Base(path)))
	}
	return phrase.List(paths, 5)
}

// notePatches warns of plain files that a kustomization in their folder, or above it, uses as patches.
func (r *reader) notePatches(dir string, paths []string) {
	for _, dir := range upwards(dir) {
		by := kustomizationIn(dir)
		if by == "" || (r.top != "" && !within(r.top, realPath(by))) {
			continue
		}
		objects, _ := r.read(realPath(by)).parse() // it is not what the user asked for
		for _, o := range objects {
			for _, patch := range slices.Concat(Items(o.Node, "patches"), Items(o.Node, "patchesStrategicMerge"), Items(o.Node, "patchesJson6902")) {
				if path := realPath(filepath.Join(dir, Text(patch, "path")+Text(patch))); slices.Contains(paths, path) {
					r.notef("%s: is read as whole objects, but %s uses it as a patch; name the folder %s", r.shown(path), r.shown(by), r.shown(dir))
				}
			}
		}
	}
}

// isSettings reports whether a file has nothing that looks like an object, such as the settings of another tool.
func isSettings(f *file, path string) bool {
	objects, problem := f.parse()
	if problem != nil {
		return f.problem == nil && filepath.Ext(path) == ".json" && !f.mentions(`"kind"`)
	}
	return !slices.ContainsFunc(objects, func(o input.Object) bool {
		has := func(key string) bool { return At(o.Node, key) != nil }
		return o.Kind != "" || slices.ContainsFunc([]string{"apiVersion", "spec", "specs", "items"}, has)
	})
}
