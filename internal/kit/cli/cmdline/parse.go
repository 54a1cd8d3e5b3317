package cmdline

import (
	"errors"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/pflag"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// ParseLabels parses labels of the form "key=value".
func ParseLabels(flag string, terms []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, t := range terms {
		key, value, ok := strings.Cut(t, "=")
		if !ok || key == "" {
			return nil, exit.Usagef("%s: %q is not key=value", flag, t)
		}
		if old, ok := labels[key]; ok && old != value {
			return nil, exit.Usagef("%s: %q is given twice, as %q and %q", flag, key, old, value)
		}
		labels[key] = value
	}
	return labels, nil
}

// ParseLabelEdits parses changes of labels: "key=value" sets one, "key-" removes one.
func ParseLabelEdits(terms []string) (set map[string]string, remove []string, err error) {
	var sets []string
	for _, t := range terms {
		if key, ok := strings.CutSuffix(t, "-"); ok && !strings.Contains(t, "=") {
			if key == "" {
				return nil, nil, exit.Usagef("label %q: has no key; write key- to remove key", t)
			}
			remove = append(remove, key)
			continue
		}
		sets = append(sets, t)
	}
	set, err = ParseLabels("label", sets)
	if err != nil {
		return nil, nil, err
	}
	for _, key := range remove {
		if _, ok := set[key]; ok {
			return nil, nil, exit.Usagef("label %q: both set and removed", key)
		}
	}
	return set, remove, nil
}

// ParsePort parses "name=number[/protocol]".
func ParsePort(s string) (*varvev1.NamedPort, error) {
	name, rest, ok := strings.Cut(s, "=")
	if !ok || name == "" {
		return nil, exit.Usagef("--port: %q is not name=number/protocol, e.g. http=8080/tcp", s)
	}
	digits, proto, hasProto := strings.Cut(rest, "/")
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return nil, exit.Usagef("--port: %q: %q is no port; give 1 to 65535", s, digits)
	}
	if !hasProto {
		proto = "tcp"
	}
	switch proto = strings.ToUpper(proto); proto {
	case "TCP", "UDP", "SCTP":
	default:
		return nil, exit.Usagef("--port: %q: protocol %q is not one of tcp, udp, sctp", s, proto)
	}
	return &varvev1.NamedPort{Name: name, Protocol: proto, Port: uint32(n)}, nil
}

// AddWriteFlags adds the flags of all commands that append one event.
func AddWriteFlags(flags *pflag.FlagSet, requestID *string, expected *uint64) {
	flags.StringVar(requestID, "request-id", "", "idempotency key: a retry with the same key changes nothing again")
	flags.Uint64Var(expected, "expected-revision", 0, "fail if the object has another revision; 0: fail if it exists")
}

// ErrNotFound marks errors about objects that a command should delete or show, but that do not exist.
var ErrNotFound = errors.New("does not exist")

// AddIgnoreNotFound adds the flag --ignore-not-found.
func AddIgnoreNotFound(flags *pflag.FlagSet, ignore *bool) {
	flags.BoolVar(ignore, "ignore-not-found", false, "succeed if it does not exist")
}

// IgnoreNotFound returns err, or nil if err is an ErrNotFound and ignore is set.
func IgnoreNotFound(ignore bool, err error) error {
	if ignore && (errors.Is(err, ErrNotFound) || connect.CodeOf(err) == connect.CodeNotFound) {
		return nil
	}
	return err
}

// EachOf calls do for each argument, and joins the errors.
func EachOf[T any](items []T, do func(T) error) error {
	var errs []error
	for _, item := range items {
		if err := do(item); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
