package cli

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const defaultNamespace = "default"

// parseLabels parses labels of the form "key=value".
func parseLabels(flag string, terms []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, t := range terms {
		key, value, ok := strings.Cut(t, "=")
		if !ok || key == "" {
			return nil, usagef("%s: %q is not key=value", flag, t)
		}
		if old, ok := labels[key]; ok && old != value {
			return nil, usagef("%s: %q is given twice, as %q and %q", flag, key, old, value)
		}
		labels[key] = value
	}
	return labels, nil
}

// parseLabelEdits parses changes of labels: "key=value" sets one, "key-" removes one.
func parseLabelEdits(terms []string) (set map[string]string, remove []string, err error) {
	var sets []string
	for _, t := range terms {
		if key, ok := strings.CutSuffix(t, "-"); ok && !strings.Contains(t, "=") {
			if key == "" {
				return nil, nil, usagef("label %q: has no key; write key- to remove key", t)
			}
			remove = append(remove, key)
			continue
		}
		sets = append(sets, t)
	}
	set, err = parseLabels("label", sets)
	if err != nil {
		return nil, nil, err
	}
	for _, key := range remove {
		if _, ok := set[key]; ok {
			return nil, nil, usagef("label %q: both set and removed", key)
		}
	}
	return set, remove, nil
}

// parsePort parses "name=number[/protocol]".
func parsePort(s string) (*varvev1.NamedPort, error) {
	name, rest, ok := strings.Cut(s, "=")
	if !ok || name == "" {
		return nil, usagef("--port: %q is not name=number/protocol, e.g. http=8080/tcp", s)
	}
	digits, proto, hasProto := strings.Cut(rest, "/")
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return nil, usagef("--port: %q: %q is no port; give 1 to 65535", s, digits)
	}
	if !hasProto {
		proto = "tcp"
	}
	switch proto = strings.ToUpper(proto); proto {
	case "TCP", "UDP", "SCTP":
	default:
		return nil, usagef("--port: %q: protocol %q is not one of tcp, udp, sctp", s, proto)
	}
	return &varvev1.NamedPort{Name: name, Protocol: proto, Port: uint32(n)}, nil
}

// namespacedName is the name of an object, with its namespace.
type namespacedName struct{ namespace, name string }

func (n namespacedName) String() string { return n.namespace + "/" + n.name }

// parseNamespacedName parses NAME or NAMESPACE/NAME. If the argument has no namespace, it uses that of the flag -n.
func parseNamespacedName(cmd *cobra.Command, what, arg string) (namespacedName, error) {
	flag := cmd.Flags().Lookup("namespace")
	ns, name, ok := strings.Cut(arg, "/")
	if !ok {
		ns, name = flag.Value.String(), arg
	} else if flag.Changed && flag.Value.String() != ns {
		return namespacedName{}, usagef("%s %q: is in another namespace than --namespace %s", what, arg, flag.Value)
	}
	if ns == "" {
		ns = defaultNamespace
	}
	if name == "" || strings.Contains(name, "/") {
		return namespacedName{}, usagef("%s %q: write NAME or NAMESPACE/NAME", what, arg)
	}
	return namespacedName{ns, name}, nil
}

// withNamespace adds the flag -n, whose default is fallback.
func (a *app) withNamespace(cmd *cobra.Command, fallback string) *cobra.Command {
	usage := "namespace"
	if fallback == "" {
		usage = "only this namespace"
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			defer a.suggestNamespace(cmd)
			return run(cmd, args)
		}
	}
	cmd.Flags().StringP("namespace", "n", fallback, usage)
	_ = cmd.RegisterFlagCompletionFunc("namespace", a.completeNamespaces)
	return cmd
}

func plural(n int, one string) string {
	if n == 1 {
		return "1 " + one
	}
	if strings.HasSuffix(one, "y") {
		return fmt.Sprintf("%d %sies", n, strings.TrimSuffix(one, "y"))
	}
	return fmt.Sprintf("%d %ss", n, one)
}

// addWriteFlags adds the flags of all commands that append one event.
func addWriteFlags(flags *pflag.FlagSet, requestID *string, expected *uint64) {
	flags.StringVar(requestID, "request-id", "", "idempotency key: a retry with the same key changes nothing again")
	flags.Uint64Var(expected, "expected-revision", 0, "fail if the object has another revision; 0: fail if it exists")
}

// errNotFound marks errors about objects that a command should delete or show, but that do not exist.
var errNotFound = errors.New("does not exist")

func addIgnoreNotFound(flags *pflag.FlagSet, ignore *bool) {
	flags.BoolVar(ignore, "ignore-not-found", false, "succeed if it does not exist")
}

// ignoreNotFound returns err, or nil if err is an errNotFound and ignore is set.
func ignoreNotFound(ignore bool, err error) error {
	if ignore && (errors.Is(err, errNotFound) || connect.CodeOf(err) == connect.CodeNotFound) {
		return nil
	}
	return err
}

// eachOf calls do for each argument, and joins the errors.
func eachOf[T any](items []T, do func(T) error) error {
	var errs []error
	for _, item := range items {
		if err := do(item); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
