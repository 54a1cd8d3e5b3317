package setting

import (
	"cmp"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Salvage returns the value of a setting that takes a path, after the command line or [Load] has failed. args is the
// whole command line. The order of the places is that of Load. Mistakes in other settings have no effect.
func Salvage(flags *pflag.FlagSet, args []string, name string) string {
	given := func(name string) string {
		return cmp.Or(find(flags, entriesOfArgs(args), name), find(flags, entriesOfEnvironment(), name))
	}
	file := flags.Lookup(FileFlag)
	path := given(FileFlag)
	if path == "" || path == input.StdinPath { // the flag names a copy of standard input
		path = file.Value.String()
	}
	return cmp.Or(given(name), find(flags, entriesOfFile(path), name), flags.Lookup(name).DefValue)
}

// entry is a name and a value as the user has written them.
type entry struct{ name, value string }

// maxMistakes is the edit distance up to which an unknown name counts as a mistyped one. Swapped letters cost 2.
const maxMistakes = 2

// find returns the first value of a setting, or else that of an unknown name which is nearly the setting's.
func find(flags *pflag.FlagSet, entries []entry, name string) string {
	var mistyped string
	for _, e := range entries {
		if e.name == name && e.value != "" {
			return e.value
		}
		if flags.Lookup(e.name) == nil && phrase.Distance(strings.ToLower(e.name), name) <= maxMistakes {
			mistyped = cmp.Or(mistyped, e.value)
		}
	}
	return mistyped
}

// entriesOfArgs returns the last flag first, since it replaces earlier ones.
func entriesOfArgs(args []string) (entries []entry) {
	for i, arg := range slices.Backward(args) {
		if !strings.HasPrefix(arg, "-") {
			continue
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if !hasValue && i+1 < len(args) && !strings.HasPrefix(args[i+1], "--") {
			value = args[i+1]
		}
		entries = append(entries, entry{name, value})
	}
	return entries
}

func entriesOfEnvironment() (entries []entry) {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if name, isOurs := strings.CutPrefix(name, envPrefix); isOurs {
			entries = append(entries, entry{strings.ToLower(strings.ReplaceAll(name, "_", "-")), value})
		}
	}
	return entries
}

var (
	comment = regexp.MustCompile(`(?m)(^|[ \t])#.*`)
	// looseEntry matches `name: value` in a line or between braces, also without the colon or the closing quote.
	looseEntry = regexp.MustCompile(`(?m)(?:^|[{,])[ \t-]*["']?([\w-]+)["']?[:= \t]+["']?([^"'{,}\r\n]*)`)
)

// entriesOfFile returns the entries that YAML has, and then those that a reader would see in a damaged file.
func entriesOfFile(path string) (entries []entry) {
	file, err := os.Open(path)
	if err != nil {
		return nil // Load reports it
	}
	defer file.Close()
	data, _ := input.ReadBytes(file, input.MaxBytes) // Load reports the error
	text, _ := input.Text(data)                      // a byte in another encoding spoils only its line
	root, _, _ := input.Settings(text)               // nil after a syntax error
	for key, value := range input.Fields(root) {
		if value.ShortTag() == "!!str" {
			entries = append(entries, entry{key.Value, value.Value})
		}
	}
	for _, match := range looseEntry.FindAllStringSubmatch(comment.ReplaceAllString(string(text), ""), -1) {
		entries = append(entries, entry{match[1], strings.TrimSpace(match[2])})
	}
	return entries
}
