package limits

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/input"
)

func TestFiles(t *testing.T) {
	t.Parallel()
	read := func(text string) error {
		for _, err := range input.Documents([]byte(text)) {
			if err != nil {
				return err
			}
		}
		return nil
	}
	// repeat returns 64 aliases of a large value, and some of the smallest one.
	repeat := func(value string, more int) string {
		return "[&a " + value + ", &b x" + strings.Repeat(", *a", 64) + strings.Repeat(", *b", more) + "]"
	}
	for want, text := range map[string]func(more int) string{
		"32 MiB":          func(more int) string { return "a: " + strings.Repeat("x", input.MaxBytes-3+more) },
		"2097152 entries": func(more int) string { return "[" + strings.Repeat("a,", input.MaxEntries-1+more) + "]" },
		"128 levels": func(more int) string {
			return strings.Repeat("[", input.MaxDepth+more) + "a" + strings.Repeat("]", input.MaxDepth+more)
		},
		"2097152 values": func(more int) string { return repeat("["+strings.Repeat("a,", input.MaxAliasValues/64-1)+"]", more) },
		"64 MiB of text": func(more int) string { return repeat(strings.Repeat("x", input.MaxAliasBytes/64), more) },
	} {
		if err := read(text(0)); err != nil {
			t.Errorf("at %s: %v", want, err)
		}
		if err := read(text(1)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("past %s: %v", want, err)
		}
	}
}
