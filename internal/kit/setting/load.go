package setting

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/x/input"
)

// FileFlag is the flag for the file with settings. VARVE_CONFIG can name the file, too.
const FileFlag = "config"

// HeadingKey is the annotation of a flag that names its section of the help.
const HeadingKey = "heading"

const envPrefix = "VARVE_"

// EnvName returns the environment variable for a setting: VARVE_STATE_DIR for state-dir.
func EnvName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Load sets the flags that the command line did not set: first from the environment, then from the
// file. The flags parse the values, so a setting has the same syntax everywhere. Errors name the place and
// the setting. others are settings in the file that belong to other commands; Load ignores them.
func Load(flags *pflag.FlagSet, others ...string) error {
	if err := loadEnvironment(flags); err != nil {
		return err
	}
	path := flags.Lookup(FileFlag).Value.String()
	root, err := readConfig(path, flags.Changed(FileFlag), flags.Output())
	if err != nil || root == nil {
		return err
	}
	for key, value := range input.Fields(root) {
		f := flags.Lookup(key.Value)
		switch {
		case key.Value == FileFlag:
			err = errors.New("cannot be set in the file itself; leave it out")
		case f == nil && slices.Contains(others, key.Value):
		case f == nil || !IsSetting(f):
			err = errors.New("unknown setting" + suggestSetting(flags, key.Value))
		case !f.Changed:
			err = setFromYAML(f, value)
		}
		if err != nil {
			return fmt.Errorf("%s: %s: %w", path, key.Value, err)
		}
	}
	return nil
}

// Given returns the settings that are flags or in the file, after [Load]. An older release ignores unknown variables.
func Given(flags *pflag.FlagSet) (names []string) {
	inEnvironment := map[string]bool{}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		inEnvironment[name] = value != ""
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && !inEnvironment[EnvName(f.Name)] {
			names = append(names, f.Name)
		}
	})
	return names
}

func loadEnvironment(flags *pflag.FlagSet) error {
	settings := map[string]*pflag.Flag{} // by the names of their environment variables
	flags.VisitAll(func(f *pflag.Flag) { settings[EnvName(f.Name)] = f })
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		f := settings[name]
		isSetting := f != nil && IsSetting(f)
		if !isSetting || f.Changed || value == "" {
			continue
		}
		if err := setFlag(f, value); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// readConfig returns the mapping in the file, or nil if the file is empty. If must is false, the file may be missing.
func readConfig(path string, must bool, warnings io.Writer) (*yaml.Node, error) {
	doc, err := input.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && !must {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", FileFlag, err)
	}
	root, unread, err := input.Settings(doc)
	if unread != nil {
		fmt.Fprintf(warnings, "varve: warning: %v\n", unread.In(path))
	}
	for _, problem := range input.Decode(root, new(map[string]any)) {
		err = errors.Join(err, problem)
	}
	if err != nil {
		text := strings.Join(strings.Fields(err.Error()), " ")
		return nil, fmt.Errorf("%s: %s; write one `setting: value` a line", path, text)
	}
	return root, nil
}

func setFromYAML(f *pflag.Flag, value *yaml.Node) error {
	list, takesList := f.Value.(pflag.SliceValue)
	nodes := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode && takesList {
		nodes = value.Content
	}
	var items []string
	for _, n := range nodes {
		text, err := scalarText(f, n)
		if err != nil {
			return err
		}
		items = append(items, text)
	}
	if f.Value.Type() == "stringArray" { // its items may contain commas
		f.Changed = true
		return list.Replace(items)
	}
	return setFlag(f, strings.Join(items, ","))
}

// scalarText returns a value as the flag takes it. A flag for text gets what the user wrote: 010 stays 010.
// Other flags get what YAML means: 1e3 is 1000.
func scalarText(f *pflag.Flag, n *yaml.Node) (text string, err error) {
	switch {
	case n.Kind == yaml.SequenceNode:
		return "", errors.New("is a list; give one value")
	case n.Kind == yaml.MappingNode:
		return "", errors.New("is a mapping; give one value")
	case n.ShortTag() == "!!null":
		return "", errors.New("has no value")
	case strings.HasPrefix(f.Value.Type(), "string"):
		err = n.Decode(&text)
		return text, err
	}
	var value any
	err = n.Decode(&value)
	return fmt.Sprint(value), err
}

// yamlBooleans are the words of YAML 1.1, which Ansible and Helm write.
var yamlBooleans = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}

func setFlag(f *pflag.Flag, text string) error {
	if word, ok := yamlBooleans[strings.ToLower(text)]; ok && f.Value.Type() == "bool" {
		text = word
	}
	if err := f.Value.Set(text); err != nil {
		return cmdline.ValueError(f, text, err)
	}
	f.Changed = true
	return nil
}

// suggestSetting suggests a setting with a similar name, or lists all.
func suggestSetting(flags *pflag.FlagSet, key string) string {
	want := strings.ReplaceAll(strings.ToLower(key), "_", "-")
	var names []string
	flags.VisitAll(func(f *pflag.Flag) {
		if IsSetting(f) && f.Name != FileFlag {
			names = append(names, f.Name)
		}
	})
	if slices.Contains(names, want) {
		return fmt.Sprintf("; did you mean %q?", want)
	}
	return "; the settings are " + strings.Join(names, ", ")
}

// IsSetting is false for flags that work only on the command line.
func IsSetting(f *pflag.Flag) bool {
	return !slices.Contains([]string{"help", "no-color", "linearizable", "request-timeout"}, f.Name)
}

// Names returns the names of the settings in flags.
func Names(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}
