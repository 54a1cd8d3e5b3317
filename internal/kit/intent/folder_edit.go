package intent

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// The code in this file edits lines, so that all else in a file stays as its author wrote it. It reads each result again.

// file is a manifest of a folder.
type file struct {
	Change
	cluster  string
	original string
	policies []*written
}

// written is a policy in a file.
type written struct {
	*policy.Policy
	node *yaml.Node
}

// setText changes the file, unless the text has a mistake.
func (f *file) setText(text string) error {
	var all []*written
	for o, err := range (input.File{Name: f.Path, Text: []byte(text)}).Objects() {
		if err != nil {
			return err
		}
		if o.Class != input.Policy {
			continue
		}
		p, _, err := policy.ParseObject(f.Path, o, policy.Options{Cluster: f.cluster})
		if err != nil {
			return err
		}
		all = append(all, &written{p, o.Node})
	}
	f.Text, f.policies = text, all
	return nil
}

// find returns nil if the file lacks a policy.
func (f *file) find(ref policy.Ref) *written {
	if i := slices.IndexFunc(f.policies, func(w *written) bool { return w.Ref == ref }); i >= 0 {
		return f.policies[i]
	}
	return nil
}

// inItsStyle returns some lines with the line ends of the file.
func (f *file) inItsStyle(text string) string {
	if strings.Contains(f.Text, "\r\n") {
		return strings.ReplaceAll(text, "\n", "\r\n")
	}
	return text
}

// lines returns those of the file. Each has its end.
func (f *file) lines() []string {
	all := slices.Collect(strings.Lines(f.Text))
	if last := len(all) - 1; last >= 0 && !strings.HasSuffix(all[last], "\n") {
		all[last] += f.inItsStyle("\n")
	}
	return all
}

func (f *file) addDocument(text string) error {
	if f.Text != "" {
		text = "---\n" + text
	}
	return f.setText(strings.Join(f.lines(), "") + f.inItsStyle(text))
}

func depth(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

// endOfBlock returns the index after a line, and after the deeper ones that follow it.
func endOfBlock(lines []string, first int) int {
	end := first + 1
	for i := end; i < len(lines); i++ {
		text := strings.TrimSpace(lines[i])
		switch {
		case text == "":
		case depth(lines[i]) > depth(lines[first]):
			end = i + 1
		case !strings.HasPrefix(text, "#"):
			return end
		}
	}
	return end
}

// entry returns the key and the value of a mapping's field, or nil twice.
func entry(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for key, value := range input.Fields(mapping) {
		if key.Value == name {
			return key, value
		}
	}
	return nil, nil
}

// addRules adds rules to the end of a section. It is false, and changes nothing, if the policy is not written in blocks.
func (f *file) addRules(ref policy.Ref, d policy.Direction, rules []string) bool {
	p, lines, items := f.find(ref), f.lines(), strings.Join(rules, "")
	specKey, spec := entry(p.node, "spec")
	if spec == nil || len(spec.Content) == 0 {
		return false
	}
	key, list := entry(spec, d.String())
	level := depth(lines[spec.Content[0].Line-1])
	section := indent(d.String()+":\n"+indent(items, 2), level)
	switch {
	case list == nil:
		lines = slices.Insert(lines, endOfBlock(lines, specKey.Line-1), f.inItsStyle(section))
	case len(list.Content) > 0:
		last := list.Content[len(list.Content)-1].Line - 1
		lines = slices.Insert(lines, endOfBlock(lines, last), f.inItsStyle(indent(items, depth(lines[last]))))
	case strings.TrimSuffix(strings.TrimSpace(lines[key.Line-1]), " []") == d.String()+":":
		lines[key.Line-1] = f.inItsStyle(section)
	}
	edited := *f
	if edited.setText(strings.Join(lines, "")) != nil || !edited.hasOnlyMore(f, ref, d, len(rules)) {
		return false
	}
	*f = edited
	return true
}

// hasOnlyMore reports whether a file has all rules of an earlier version, and some more in one section of one policy.
func (f *file) hasOnlyMore(earlier *file, ref policy.Ref, d policy.Direction, more int) bool {
	return slices.EqualFunc(f.policies, earlier.policies, func(now, was *written) bool {
		return !slices.ContainsFunc(bothDirections, func(direction policy.Direction) bool {
			have, had := now.rules(direction), was.rules(direction)
			want := len(had)
			if was.Ref == ref && direction == d {
				want += more
			}
			return len(have) != want || !slices.Equal(have[:len(had)], had)
		})
	})
}

// rules returns a text for each allow rule of a direction.
func (w *written) rules(d policy.Direction) (all []string) {
	for _, s := range w.Specs {
		for _, r := range s.Rules {
			if r.Section.Direction() == d && !r.Section.Denies() {
				all = append(all, ruleText(r))
			}
		}
	}
	return all
}

// ruleText is equal for rules with the same meaning.
func ruleText(r policy.Rule) string {
	words := []string{r.Section.String(), fmt.Sprint(r.AnyPeer, r.AllPorts, r.Ports)}
	for _, p := range r.Peers {
		words = append(words, p.Key())
	}
	return strings.Join(words, " ")
}
