package nodes

import (
	"strings"

	"github.com/spf13/pflag"
)

// joinFlag is a text with addresses between commas. A configuration file may give it as a list.
type joinFlag struct{ text *string }

var _ pflag.SliceValue = joinFlag{}

func (f joinFlag) String() string             { return *f.text }
func (f joinFlag) Type() string               { return "string" }
func (f joinFlag) Set(text string) error      { *f.text = text; return nil }
func (f joinFlag) GetSlice() []string         { return strings.Split(*f.text, ",") }
func (f joinFlag) Replace(all []string) error { return f.Set(strings.Join(all, ",")) }
func (f joinFlag) Append(one string) error    { return f.Replace(append(f.GetSlice(), one)) }
