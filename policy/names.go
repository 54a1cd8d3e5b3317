package policy

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits for one policy. Some are Cilium's. The others only limit the size of malicious events; real
// policies stay far below them.
const (
	maxPortsEntry   = 40 // entries of one toPorts, and of one icmps; Cilium's limit
	maxSpecs        = 256
	maxRules        = 4096  // of one section
	maxPeers        = 4096  // of one rule
	maxPorts        = 4096  // of one rule, with one port for each protocol
	maxRequirements = 256   // of one selector
	maxValues       = 1024  // of one requirement
	maxExcept       = 1024  // of one CIDR
	maxRanges       = 32768 // of one CIDR group
	maxNames        = 1024  // of the DNS rules of one port
	maxGroupTerms   = 256   // of each kind, in one group
	maxLog          = 32    // characters of a log value; Cilium's limit
	maxManifest     = 1 << 20
)

func isAlnum(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
}

func isLowerAlnum(c byte) bool { return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' }

// The functions check... return what is wrong, or "".

// checkDNSLabel checks a DNS label (RFC 1123), in the same way as Kubernetes.
func checkDNSLabel(s string) string {
	const rule = "must be 1 to 63 of a-z, 0-9 and '-', with a letter or digit at both ends"
	if s == "" || len(s) > 63 || !isLowerAlnum(s[0]) || !isLowerAlnum(s[len(s)-1]) {
		return rule
	}
	for i := range len(s) {
		if !isLowerAlnum(s[i]) && s[i] != '-' {
			return rule
		}
	}
	return ""
}

// checkSubdomain checks what Kubernetes calls a "DNS subdomain": labels separated by dots.
func checkSubdomain(s string) string {
	const rule = "must be at most 253 of a-z, 0-9, '-' and '.', with a letter or digit at both ends of each part"
	if s == "" || len(s) > 253 {
		return rule
	}
	for part := range strings.SplitSeq(s, ".") {
		if part == "" || !isLowerAlnum(part[0]) || !isLowerAlnum(part[len(part)-1]) {
			return rule
		}
		for i := range len(part) {
			if !isLowerAlnum(part[i]) && part[i] != '-' {
				return rule
			}
		}
	}
	return ""
}

// checkLabelName checks the part of a label's key after '/', and a label's value, which
// must not be empty here.
func checkLabelName(s string) bool {
	if s == "" || len(s) > 63 || !isAlnum(s[0]) || !isAlnum(s[len(s)-1]) {
		return false
	}
	for i := range len(s) {
		if c := s[i]; !isAlnum(c) && c != '-' && c != '_' && c != '.' {
			return false
		}
	}
	return true
}

// checkLabelKey checks what Kubernetes calls a "qualified name": [prefix/]name.
func checkLabelKey(key string) string {
	prefix, name, ok := strings.Cut(key, "/")
	if !ok {
		name = prefix
	} else if problem := checkSubdomain(prefix); problem != "" {
		return "the part before '/' " + problem
	}
	if !checkLabelName(name) {
		return "a label's name must be 1 to 63 of letters, digits, '-', '_' and '.', with a letter or digit at both ends"
	}
	return ""
}

// checkSelectorKey is checkLabelKey for selectors. It does not count the prefix that varve
// puts before the labels of namespaces.
func checkSelectorKey(key string) string {
	return checkLabelKey(strings.TrimPrefix(key, KeyNamespaceLabelPrefix))
}

// checkLogValue checks a log.value by Cilium's rules.
func checkLogValue(s string) string {
	if !utf8.ValidString(s) || utf8.RuneCountInString(s) > maxLog || strings.ContainsFunc(s, func(r rune) bool { return unicode.Is(unicode.C, r) }) {
		return fmt.Sprintf("must be at most %d printable characters", maxLog)
	}
	return ""
}

func checkLabelValue(v string) string {
	if v != "" && !checkLabelName(v) {
		return "a label's value must be empty or at most 63 of letters, digits, '-', '_' and '.', with a letter or digit at both ends"
	}
	return ""
}

// checkSource checks the source of a label. Cilium has no source with an upper-case letter;
// such a source is a typing error that would select nobody or everybody.
func checkSource(source string) string {
	const rule = "a label source must be like k8s, any or reserved: 1 to 63 of a-z and 0-9"
	if source == "" || len(source) > 63 {
		return rule
	}
	for i := range len(source) {
		if !isLowerAlnum(source[i]) {
			return rule
		}
	}
	return ""
}

// checkPortName checks the name of a port (RFC 6335, section 5.1), but allows upper case.
func checkPortName(s string) bool {
	if len(s) == 0 || len(s) > 15 || s[0] == '-' || s[len(s)-1] == '-' || strings.Contains(s, "--") {
		return false
	}
	letter := false
	for i := range len(s) {
		c := s[i]
		if !isAlnum(c) && c != '-' {
			return false
		}
		letter = letter || c > '9'
	}
	return letter
}

// CheckPortName checks the name of an endpoint's port, and ignores case. The error is an
// ErrInvalid.
func CheckPortName(name string) error {
	if !checkPortName(name) {
		return fmt.Errorf("port name %q: %w: must be 1 to 15 of letters, digits and single '-', with at least one letter", name, ErrInvalid)
	}
	return nil
}

// CheckName checks the name of an endpoint, a policy or a node. The error is an ErrInvalid.
func CheckName(name string) error {
	if problem := checkSubdomain(name); problem != "" {
		return fmt.Errorf("name %q: %w: %s", name, ErrInvalid, problem)
	}
	return nil
}

// CheckNamespace checks the name of a namespace. The error is an ErrInvalid.
func CheckNamespace(name string) error {
	if problem := checkDNSLabel(name); problem != "" {
		return fmt.Errorf("namespace %q: %w: %s", name, ErrInvalid, problem)
	}
	return nil
}

// CheckLabels checks the labels of an endpoint or a namespace by the rules of Kubernetes.
// The error is an ErrInvalid. It names the first bad label, in the order of keys.
func CheckLabels(labels map[string]string) error {
	var stack [16]string
	keys := stack[:0]
	for k := range labels {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	for _, k := range keys {
		if problem := checkLabelKey(k); problem != "" {
			return fmt.Errorf("label %q: %w: %s", k, ErrInvalid, problem)
		}
		if problem := checkLabelValue(labels[k]); problem != "" {
			return fmt.Errorf("label %s=%q: %w: %s", k, labels[k], ErrInvalid, problem)
		}
	}
	return nil
}
