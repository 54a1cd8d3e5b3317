// Package helm describes the values of the Helm charts in deploy/helm.
package helm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
)

var reference = regexp.MustCompile(`\.Values((?:\.\w+)+)`)

// Describe returns facts such as "helm varve.ipam.mode" and "helm varve.ipam.mode default". A value counts only if
// a template uses it.
func Describe(repository fs.FS) (fact.Set, error) {
	facts := fact.Set{}
	files, _ := fs.Glob(repository, "deploy/helm/*/values.yaml") // fails only for a wrong pattern
	for _, file := range files {
		c := chart{facts: facts, used: map[string]bool{}}
		name := "helm " + path.Base(path.Dir(file))
		err := fs.WalkDir(repository, path.Dir(file)+"/templates", func(template string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			text, err := fs.ReadFile(repository, template)
			for _, match := range reference.FindAllSubmatch(text, -1) {
				c.used[name+string(match[1])] = true
				facts[name+string(match[1])] = ""
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		text, err := fs.ReadFile(repository, file)
		var values map[string]any
		if err = errors.Join(err, yaml.Unmarshal(text, &values)); err == nil {
			err = c.add(name, values, false)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
	}
	return facts, nil
}

type chart struct {
	facts fact.Set
	// used has the values that templates name.
	used map[string]bool
}

// add adds a value with its default. used says whether a template uses a mapping that contains it.
func (c chart) add(name string, value any, used bool) error {
	used = used || c.used[name]
	if used {
		c.facts[name] = ""
	}
	if mapping, ok := value.(map[string]any); ok {
		var errs []error
		for key, inner := range mapping {
			errs = append(errs, c.add(name+"."+key, inner, used))
		}
		return errors.Join(errs...)
	}
	// The tag of the image names the version, so each release has its own.
	if !used || strings.HasSuffix(name, ".image.tag") {
		return nil
	}
	text, err := json.Marshal(value)
	c.facts[name+" default"] = string(text)
	return err
}
