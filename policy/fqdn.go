package policy

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// maxFQDN is the longest name or pattern that Cilium allows, in bytes.
const maxFQDN = 255

// FQDNSelector selects DNS names by the same rules as Cilium 1.20. It is immutable.
// Selectors can be compared with ==: they are equal if they select the same names in the
// same form, even if they were written differently.
//
//	api.example.com.   exactly this name
//	*.example.com.     '*' stands for zero or more of [-a-zA-Z0-9_], but never for a dot
//	**.example.com.    "**." at the beginning stands for one or more whole labels
//	*                  every name, and the root
type FQDNSelector struct {
	text      string // lower case; ends with a dot, unless it is "*"
	isPattern bool   // text is a pattern
}

// matchEverything is the pattern for every name.
const matchEverything = "*"

// EveryFQDN selects every name, and the root.
var EveryFQDN = FQDNSelector{matchEverything, true}

// ParseFQDN parses a matchName or a matchPattern; the other one must be empty. It accepts
// what Cilium accepts inside; CheckFQDNSchema is stricter. The error is an ErrInvalid.
func ParseFQDN(matchName, matchPattern string) (FQDNSelector, error) {
	field, text, allowed := "matchName", matchName, "letters, digits, '-', '_' and '.'"
	if matchPattern != "" {
		if matchName != "" {
			return FQDNSelector{}, fmt.Errorf("matchName and matchPattern: %w: only one of them may be given", ErrInvalid)
		}
		field, text, allowed = "matchPattern", matchPattern, "letters, digits, '-', '_', '.' and '*'"
	}
	if text == "" {
		return FQDNSelector{}, fmt.Errorf("%w: neither matchName nor matchPattern", ErrInvalid)
	}
	if len(text) > maxFQDN {
		return FQDNSelector{}, fmt.Errorf("%s: %w: %d bytes, at most %d are allowed", field, ErrInvalid, len(text), maxFQDN)
	}
	for i := range len(text) {
		if c := text[i]; !isNameByte(c) && c != '.' && (c != '*' || matchPattern == "") {
			return FQDNSelector{}, fmt.Errorf("%s %q: %w: only %s", field, text, ErrInvalid, allowed)
		}
	}
	return canonicalFQDN(text), nil
}

// canonicalFQDN returns the same text for patterns with the same meaning.
func canonicalFQDN(text string) FQDNSelector {
	if strings.Trim(strings.TrimSuffix(text, "."), "*") == "" && text != "." {
		return EveryFQDN
	}
	text = strings.ToLower(text)
	if !strings.HasSuffix(text, ".") {
		text += "."
	}
	if !strings.Contains(text, "*") {
		return FQDNSelector{text: text}
	}
	var b strings.Builder
	if rest := strings.TrimLeft(text, "*"); len(text)-len(rest) > 1 && rest[0] == '.' {
		b.WriteString("**")
		text = rest
	}
	for i := range len(text) {
		if text[i] != '*' || i == 0 || text[i-1] != '*' {
			b.WriteByte(text[i])
		}
	}
	return FQDNSelector{b.String(), true}
}

// The patterns in the schema of Cilium's custom resources. They refuse empty labels.
var (
	fqdnNameSchema    = regexp.MustCompile(`^([-a-zA-Z0-9_]+[.]?)+$`)
	fqdnPatternSchema = regexp.MustCompile(`^([-a-zA-Z0-9_*]+[.]?)+$`)
)

// CheckFQDNSchema reports whether the schema of Cilium's custom resources allows a
// matchName or matchPattern. If not, the Kubernetes API server would refuse it.
func CheckFQDNSchema(matchName, matchPattern string) bool {
	switch {
	case (matchName == "") == (matchPattern == ""):
		return false
	case matchName != "":
		return len(matchName) <= maxFQDN && fqdnNameSchema.MatchString(matchName)
	}
	return len(matchPattern) <= maxFQDN && fqdnPatternSchema.MatchString(matchPattern)
}

// FQDNFromPB converts a selector of the log, which must be canonical. The error is an
// ErrInvalid.
func FQDNFromPB(pb *eventpb.FqdnSelector) (FQDNSelector, error) {
	s, err := ParseFQDN(pb.GetMatchName(), pb.GetMatchPattern())
	if err != nil {
		return s, err
	}
	if text := pb.GetMatchName() + pb.GetMatchPattern(); text != s.text || s.isPattern != (pb.GetMatchPattern() != "") {
		return FQDNSelector{}, fmt.Errorf("%q: %w: not in canonical form, which is %s", text, ErrInvalid, s)
	}
	return s, nil
}

// PB returns the selector as events store it.
func (s FQDNSelector) PB() *eventpb.FqdnSelector {
	if s.isPattern {
		return &eventpb.FqdnSelector{MatchPattern: s.text}
	}
	return &eventpb.FqdnSelector{MatchName: s.text}
}

// String returns the canonical text. Only equal selectors have equal texts.
func (s FQDNSelector) String() string { return s.text }

// Compare sorts selectors by their text.
func (s FQDNSelector) Compare(o FQDNSelector) int { return strings.Compare(s.text, o.text) }

// IsEverything reports whether s selects every name.
func (s FQDNSelector) IsEverything() bool { return s.text == matchEverything }

// Matches reports whether s selects a name. It ignores case and a missing dot at the end.
// The zero selector selects nothing. It does not allocate if the name is in lower case and
// ends with a dot.
func (s FQDNSelector) Matches(name string) bool {
	name = NormalizeFQDN(name)
	switch {
	case s.text == "":
		return false
	case s.IsEverything():
		return name == "." || anySuffix(name, func(rest string) bool { return rest == "" })
	case !s.isPattern:
		return name == s.text
	}
	if suffix, deep := strings.CutPrefix(s.text, "**."); deep {
		return anySuffix(name, func(rest string) bool { return glob(suffix, rest) })
	}
	return glob(s.text, name)
}

// NormalizeFQDN returns the name in lower case, with a dot at its end.
func NormalizeFQDN(name string) string {
	name = strings.ToLower(name)
	if !strings.HasSuffix(name, ".") {
		name += "."
	}
	return name
}

// anySuffix removes the first label of name, then the second, and so on. It reports
// whether accept returns true for one of the remaining texts. It stops at an empty label,
// or at one with an illegal character.
func anySuffix(name string, accept func(rest string) bool) bool {
	start := 0
	for i := range len(name) {
		switch {
		case isNameByte(name[i]):
		case name[i] != '.' || i == start:
			return false
		default:
			start = i + 1
			if accept(name[start:]) {
				return true
			}
		}
	}
	return false
}

// glob matches a name with a pattern in which '*' stands for any characters except a dot.
// After a mismatch, only the last '*' before it takes one more character. That is enough:
// whatever an earlier '*' could take in addition, the last one can take, too.
func glob(pattern, name string) bool {
	p, star, taken := 0, -1, 0
	for n := 0; n < len(name); {
		switch {
		case p < len(pattern) && pattern[p] == '*':
			star, taken = p, n
			p++
		case p < len(pattern) && pattern[p] == name[n]:
			p++
			n++
		case star >= 0 && isNameByte(name[taken]):
			taken++
			p, n = star+1, taken
		default:
			return false
		}
	}
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

// isNameByte reports whether c may be in a label of a name.
func isNameByte(c byte) bool { return isAlnum(c) || c == '-' || c == '_' }
