package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/ui"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// placeholders has a value for each word in capitals that would not pass as it is.
var placeholders = map[string]string{
	"TIME": "1h", "MOMENT": "1h", "FROM": "1", "TO": "2", "REVISION": "1", "N": "4096",
	"NAME": "web", "CLIENT": "web", "NAMESPACE": "shop", "POLICY": "guard", "COMMAND": "status", "COPY": "/copy",
	"HOST": "192.0.2.1", "ADDRESS": "192.0.2.1", "PORT": "4747", "[:PORT]": "", "CIDR": "10.0.0.0/16",
	"CORRECTION": "exact-peers", "MAP": "policy", "TOKEN": trust.Token{ID: trust.NewID()}.Line(),
}

var placeholderRE = regexp.MustCompile(`\[:PORT\]|\b[A-Z]+\b`)

func fillPlaceholders(arg string) string {
	return placeholderRE.ReplaceAllStringFunc(arg, func(word string) string {
		if value, ok := placeholders[word]; ok {
			return value
		}
		return word
	})
}

// addMissingFlags adds the flags that a sentence need not repeat.
func addMissingFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	for name, value := range map[string]string{"from": "web", "to": "db", "port": "80", "netns": "web"} {
		f := flags.Lookup(name)
		if f != nil && !f.Changed && f.Annotations[cobra.BashCompOneRequiredFlag] != nil {
			flags.Set(name, value)
		}
	}
	if flags.Changed("ipsec-key-source") {
		flags.Set("enable-ipsec", "true")
	}
	if flags.Changed("join") && !flags.Changed("token") {
		flags.Set("token", placeholders["TOKEN"])
	}
}

// parsersOfNodes has the parsers that the sandbox does not reach, because only a running node calls them.
// The key is a flag, with or without its command, or a command with the number of an argument.
var parsersOfNodes = map[string]func(string) error{
	"--server":                     checkServers,
	"--join":                       errorOf(api.HostPort),
	"--token":                      errorOf(trust.ParseToken),
	"--cluster-pool-ipv4-cidr":     errorOf(netip.ParsePrefix),
	"--cluster-pool-ipv6-cidr":     errorOf(netip.ParsePrefix),
	"--ipv4-cidr":                  errorOf(netip.ParsePrefix),
	"--ipv6-cidr":                  errorOf(netip.ParsePrefix),
	"--clusterset-dns":             errorOf(api.HostPort),
	"--dns-prometheus-serve-addr":  errorOf(netip.ParseAddrPort),
	"--archive":                    errorOf(archive.Open),
	"--namespace":                  policy.CheckNamespace,
	"--notes-in":                   log.CheckNoteStream,
	"log append note --stream":     log.CheckNoteStream,
	"log append note --json":       func(s string) error { return json.Unmarshal([]byte(s), new(any)) },
	"clustermesh invite --address": errorOf(api.HostPort),
	"--policies-in":                policy.CheckNamespace,
	"--labels":                     checkLabel,
	"--listen":                     checkListen,
	"--match-pattern":              errorOf(func(s string) (any, error) { return policy.ParseFQDN("", s) }),
	"http log --path":              errorOf(regexp.Compile),
	"endpoint label 2":             checkLabel,
	"node add-range 2":             errorOf(netip.ParsePrefix),
	"clustermesh connect 1":        errorOf(api.HostPort),
}

func errorOf[T any](parse func(string) (T, error)) func(string) error {
	return func(text string) error {
		_, err := parse(text)
		return err
	}
}

func checkServers(list string) error {
	return cmdline.EachOf(strings.Split(list, ","), errorOf(api.HostPort))
}

func checkLabel(term string) error {
	labels, _, err := cmdline.ParseLabelEdits([]string{term})
	return errors.Join(err, policy.CheckLabels(labels))
}

func checkListen(address string) error {
	if !ui.Loopback(address) {
		return errors.New("is no loopback address")
	}
	return nil
}

// checkValuesOfNodes applies parsersOfNodes.
func checkValuesOfNodes(cmd *cobra.Command) (err error) {
	check := func(name string, values ...string) {
		for _, key := range []string{name, commandName(cmd) + " " + name} {
			if parse, ok := parsersOfNodes[key]; ok {
				err = errors.Join(err, cmdline.EachOf(values, parse))
			}
		}
	}
	for i, arg := range cmd.Flags().Args() {
		check(fmt.Sprint(i+1), arg)
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		check("--"+f.Name, values...)
	})
	if cmd.Name() == "log" && cmd.Flags().Changed("verdict") { // the proxy checks it
		complete, _ := cmd.GetFlagCompletionFunc("verdict")
		verdicts, _ := complete(cmd, nil, "")
		if !slices.Contains(verdicts, cmd.Flag("verdict").Value.String()) {
			return fmt.Errorf("--verdict: want one of %q", verdicts)
		}
	}
	return err
}
