// Package settings sets flags from the environment and from the configuration file.
package settings

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/knadh/koanf/providers/env/v2"
	"github.com/knadh/koanf/v2"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/internal/input"
)

// FileFlag is the flag for the file with settings. VARVE_CONFIG can name the file, too.
const FileFlag = "config"

const envPrefix = "VARVE_"

// keyDelimiter cannot occur in a key. So koanf takes "a.b" for one (unknown) key, and not for two nested
// ones.
const keyDelimiter = "\x00"

// EnvName returns the environment variable for a setting: VARVE_STATE_DIR for state-dir.
func EnvName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Load sets the flags that the command line did not set: first from the environment, then from the
// file. The flags parse the values, so a setting has the same syntax everywhere. Errors name the place and
// the setting. others are settings in the file that belong to other commands; Load ignores them.
func Load(flags *pflag.FlagSet, others ...string) error {
	settings := map[string]string{} // by the names of their environment variables
	flags.VisitAll(func(f *pflag.Flag) {
		if IsSetting(f) {
			settings[EnvName(f.Name)] = f.Name
		}
	})

	environ := koanf.New(keyDelimiter)
	err := environ.Load(env.Provider(keyDelimiter, env.Opt{
		Prefix: envPrefix,
		TransformFunc: func(name, value string) (string, any) {
			if value == "" {
				return "", nil
			}
			return settings[name], value
		},
	}), nil)
	if err != nil {
		return fmt.Errorf("environment: %w", err)
	}
	if err := setFlags(flags, environ, EnvName, nil); err != nil {
		return err
	}

	path := flags.Lookup(FileFlag).Value.String()
	file, err := readConfig(path, flags.Changed(FileFlag), flags.Output())
	if err != nil {
		return err
	}
	return setFlags(flags, file, func(key string) string { return path + ": " + key }, others)
}

// readConfig reads the file. If must is false, the file may be missing.
func readConfig(path string, must bool, warnings io.Writer) (*koanf.Koanf, error) {
	k := koanf.New(keyDelimiter)
	doc, err := input.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && !must {
		return k, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", FileFlag, err)
	}
	var settings settingsProvider
	unread, err := input.DecodeSettings(doc, (*map[string]any)(&settings))
	if unread != nil {
		fmt.Fprintf(warnings, "varve: warning: %v\n", unread.In(path))
	}
	if err == nil {
		err = k.Load(settings, nil)
	}
	if err != nil {
		text := strings.Join(strings.Fields(err.Error()), " ")
		return nil, fmt.Errorf("%s: %s; write one `setting: value` a line", path, text)
	}
	if k.Exists(FileFlag) {
		return nil, fmt.Errorf("%s: %s: cannot be set in the file itself; leave it out", path, FileFlag)
	}
	return k, nil
}

// settingsProvider gives koanf settings that are parsed already.
type settingsProvider map[string]any

func (s settingsProvider) Read() (map[string]any, error) { return s, nil }
func (settingsProvider) ReadBytes() ([]byte, error)      { return nil, errors.ErrUnsupported }

// setFlags sets the flags in k that are not set yet. place returns the place of a key for error messages.
func setFlags(flags *pflag.FlagSet, k *koanf.Koanf, place func(key string) string, others []string) error {
	keys := k.Keys()
	slices.Sort(keys)
	for _, key := range keys {
		f := flags.Lookup(key)
		if f == nil && slices.Contains(others, key) {
			continue
		}
		if f == nil || !IsSetting(f) {
			name := strings.ReplaceAll(key, keyDelimiter, ".")
			return fmt.Errorf("%s: unknown setting%s", place(name), suggestSetting(flags, name))
		}
		if f.Changed {
			continue
		}
		if err := setFlag(f, k.Get(key)); err != nil {
			return fmt.Errorf("%s: %w", place(key), err)
		}
	}
	return nil
}

// yamlBooleans are the words of YAML 1.1, which Ansible and Helm write.
var yamlBooleans = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}

func setFlag(f *pflag.Flag, value any) error {
	var text string
	switch v := value.(type) {
	case nil:
		return errors.New("has no value")
	case []any:
		list, ok := f.Value.(pflag.SliceValue)
		if !ok {
			return errors.New("is a list; give one value")
		}
		items := make([]string, len(v))
		for i, item := range v {
			items[i] = fmt.Sprint(item)
		}
		if f.Value.Type() == "stringArray" { // its items may contain commas
			f.Changed = true
			return list.Replace(items)
		}
		text = strings.Join(items, ",")
	case map[string]any:
		return errors.New("is a mapping; give one value")
	default:
		text = fmt.Sprint(v)
	}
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
	return f.Name != "help" && f.Name != "no-color" && f.Name != "linearizable"
}

// Names returns the names of the settings in flags.
func Names(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}
