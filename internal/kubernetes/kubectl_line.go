package kubernetes

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/workload"
)

// The code in kubectl*.go has what varve does differently as `kubectl varve` (ADR 48): it reads kubectl's flags, and reaches an
// agent or a recorder through the API server.

// takesName is in the help of each flag whose value is the name of a pod, workload or service.
const takesName = "[NAMESPACE/]NAME"

// own is the annotation of the plugin's flags, which no command gets.
const own = "kubectl"

var (
	// commandsOfAllNodes get --all-nodes, since the pod may be on any node.
	commandsOfAllNodes = []string{"observe", "http log", "fqdn log"}
	// namespaceFilters has the flag with which -n limits a command to a namespace.
	namespaceFilters = map[string]string{"observe": "pod", "monitor": "endpoint", "http log": "endpoint", "fqdn log": "endpoint"}
	// commandsOfTheNode need the node's kernel or files. A group stands for its commands.
	commandsOfTheNode = []string{
		"agent", "dns-proxy", "cni", "cleanup", "doctor", "demo", "kubernetes",
		"cluster create", "cluster recover", "endpoint add", "endpoint adopt",
	}
	// podFolders are those that only the pod has.
	podFolders = []string{"/var/lib/varve", "/run/varve", "/var/run/varve", "/var/run/secrets", "/etc/varve", "/etc/clustermesh", "/etc/ipsec"}

	namespaceInName = regexp.MustCompile(`([a-z0-9-]{1,63})/`)
)

// KubectlLine is a command line of the plugin.
type KubectlLine struct {
	Flags   KubectlFlags
	Node    string // --on-node
	Service bool   // --service

	namespace string // -n of a command that has no such flag itself
	inPod     bool
	cmd       *cobra.Command
	words     []word
}

// word is an argument, or a flag with its value.
type word struct {
	flag  *pflag.Flag // nil for an argument, and for an unknown flag
	value string
	raw   []string
}

// AddFlags adds the plugin's flags to all commands, except where a command has its own with that name.
func (l *KubectlLine) AddFlags(root *cobra.Command) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.StringVar(&l.Flags.Kubeconfig, "kubeconfig", "", "the kubeconfig file (default $KUBECONFIG or ~/.kube/config)")
	flags.StringVar(&l.Flags.Context, "context", "", "the context in the kubeconfig (default the current one)")
	flags.StringVar(&l.Flags.As, "as", "", "impersonate this user")
	flags.StringArrayVar(&l.Flags.AsGroups, "as-group", nil, "impersonate this group; repeatable")
	flags.StringVar(&l.Node, "on-node", "", "ask the agent of this node (default a voter's)")
	flags.BoolVar(&l.inPod, "in-pod", false, "run the whole command in the pod, with its files")
	flags.VisitAll(markOwn)
	root.PersistentFlags().AddFlagSet(flags)
	l.addLocalFlags(root)
}

func markOwn(f *pflag.Flag) { f.Annotations = map[string][]string{own: nil} }

func isOwn(f *pflag.Flag) bool {
	if f == nil {
		return false
	}
	_, ok := f.Annotations[own]
	return ok
}

func (l *KubectlLine) addLocalFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	needsNamespace := slices.Contains([]string{"status", "ui", "ui link"}, kubectlNameOf(cmd)) || takesNameAsArgument(cmd)
	flags.VisitAll(func(f *pflag.Flag) { needsNamespace = needsNamespace || strings.Contains(f.Usage, takesName) })
	if needsNamespace && flags.Lookup("namespace") == nil {
		flags.StringVarP(&l.namespace, "namespace", "n", "", "namespace of names that have none (default that of the context)")
		markOwn(flags.Lookup("namespace"))
	}
	if kubectlNameOf(cmd) == "ui link" {
		flags.BoolVar(&l.Service, "service", false, "log in, and print the URL for kubectl port-forward; it works while this command runs")
		markOwn(flags.Lookup("service"))
	}
	for _, sub := range cmd.Commands() {
		l.addLocalFlags(sub)
	}
}

func kubectlNameOf(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().CommandPath()+" ")
}

func takesNameAsArgument(cmd *cobra.Command) bool { return kubectlNameOf(cmd) == "fqdn cache list" }

// Parse finds the command, and reads the plugin's flags. Other mistakes are left to the command.
func (l *KubectlLine) Parse(root *cobra.Command, args []string) error {
	l.cmd, _, _ = root.Find(args) // the root takes any arguments, so there is no error
	l.cmd.InitDefaultHelpFlag()
	for len(args) > 0 {
		w := nextWord(l.cmd.Flags(), args)
		args = args[len(w.raw):]
		if !isOwn(w.flag) {
			l.words = append(l.words, w)
		} else if err := w.flag.Value.Set(w.value); err != nil {
			return errors.New("--" + w.flag.Name + ": give true or false")
		}
	}
	l.Flags.Kubeconfig = cmp.Or(l.Flags.Kubeconfig, l.Value("kubeconfig"))
	return nil
}

// nextWord splits as pflag does.
func nextWord(flags *pflag.FlagSet, args []string) word {
	w := word{value: args[0], raw: args[:1]}
	var value string
	var hasValue bool
	switch arg := args[0]; {
	case arg == "--":
		return word{value: arg, raw: args}
	case strings.HasPrefix(arg, "--"):
		var name string
		name, value, hasValue = strings.Cut(arg[2:], "=")
		w.flag = flags.Lookup(name)
	case len(arg) > 1 && arg[0] == '-':
		w.flag = flags.ShorthandLookup(arg[1:2])
		value, hasValue = strings.TrimPrefix(arg[2:], "="), len(arg) > 2
	}
	switch {
	case w.flag == nil:
	case hasValue:
		w.value = value
	case w.flag.NoOptDefVal != "":
		w.value = w.flag.NoOptDefVal
	case len(args) > 1:
		w.value, w.raw = args[1], args[:2]
	default:
		w.flag = nil // the command reports the missing value
	}
	return w
}

// Command returns the name of the command, such as "audit why".
func (l *KubectlLine) Command() string { return kubectlNameOf(l.cmd) }

// Value returns the last value of one of the command's flags, or "".
func (l *KubectlLine) Value(flag string) string {
	for _, w := range slices.Backward(l.words) {
		if w.flag != nil && w.flag.Name == flag {
			return w.value
		}
	}
	return ""
}

// RunsInPod reports whether the command needs the pod's machine, or names a file that only the pod can have.
func (l *KubectlLine) RunsInPod() bool {
	if l.Value("help") != "" || l.Command() == "recorder" {
		return false
	}
	isCommand := func(name string) bool { return strings.HasPrefix(l.Command()+" ", name+" ") }
	asksForPod := l.inPod || l.Value("socket") != ""
	return asksForPod || slices.ContainsFunc(commandsOfTheNode, isCommand) || slices.ContainsFunc(l.words, namesPodFile)
}

func namesPodFile(w word) bool {
	if strings.HasPrefix(w.value, "s3://") { // the pod has the credentials
		return true
	}
	if w.flag != nil && w.flag.Name == "log" && filepath.IsAbs(w.value) {
		return isMissing(w.value)
	}
	return slices.ContainsFunc(podFolders, func(folder string) bool {
		return strings.HasPrefix(w.value+"/", folder+"/") && isMissing(folder)
	})
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Args returns the command line for varve. fallback is the namespace of the user's context.
func (l *KubectlLine) Args(fallback string) []string {
	namespace := cmp.Or(l.namespace, fallback)
	var args, last []string
	arguments := 0
	for _, w := range l.words {
		if w.flag == nil {
			arguments++
		}
		isArgument := w.flag == nil && arguments > len(strings.Fields(l.Command())) && !strings.HasPrefix(w.value, "-")
		switch {
		case w.raw[0] == "--":
			last = w.raw
		case w.flag != nil && strings.Contains(w.flag.Usage, takesName):
			args = append(args, "--"+w.flag.Name+"="+qualify(namespace, w))
		case isArgument && takesNameAsArgument(l.cmd):
			args = append(args, qualify(namespace, w))
		default:
			args = append(args, w.raw...)
		}
	}
	return slices.Concat(args, l.impliedFlags(), last)
}

// qualify adds the namespace to the names in a word that have none.
func qualify(namespace string, w word) string {
	if namespace == namespaced.Default { // there a bare name may also be a node
		return w.value
	}
	mayBeAddress := w.flag != nil && strings.Contains(w.flag.Usage, "an address")
	names := strings.Split(w.value, ",")
	for i, name := range names {
		kind, bare, hasKind := strings.Cut(name, ":")
		word, rest, _ := strings.Cut(name, "/")
		switch {
		case workload.KindOf(word) != workload.NoKind && rest != "" && !strings.Contains(rest, "/"):
			names[i] = namespace + "/" + name
		case name == "" || strings.Contains(name, "/"):
		case hasKind && (kind == "service" || kind == "workload"):
			names[i] = kind + ":" + namespace + "/" + bare
		case !hasKind && (!mayBeAddress || !strings.Contains(name, ".")):
			names[i] = namespace + "/" + name
		}
	}
	return strings.Join(names, ",")
}

func (l *KubectlLine) impliedFlags() (flags []string) {
	if slices.Contains(commandsOfAllNodes, l.Command()) && l.Value("all-nodes") == "" {
		flags = append(flags, "--all-nodes")
	}
	filter := namespaceFilters[l.Command()]
	if l.namespace != "" && filter != "" && l.Value(filter) == "" {
		flags = append(flags, "--"+filter+"="+l.namespace+"/")
	}
	readsCluster := l.Command() == "recorder" || l.Value("live")+l.Value("kubeconfig") != ""
	if readsCluster && l.Flags.Context != "" && l.Value("kube-context") == "" {
		flags = append(flags, "--kube-context="+l.Flags.Context)
	}
	return flags
}

// SetDefaultNamespace changes the default of the command's own flag -n. Lists keep showing all namespaces.
func (l *KubectlLine) SetDefaultNamespace(namespace string) {
	if f := l.cmd.Flags().Lookup("namespace"); f != nil && f.DefValue == namespaced.Default {
		_ = f.Value.Set(namespace) // a string takes any value
	}
}

// PodArgs is [KubectlLine.Args] for the pod, where [KubectlLine.SetDefaultNamespace] has no effect.
func (l *KubectlLine) PodArgs(fallback string) []string {
	args := l.Args(fallback)
	f := l.cmd.Flags().Lookup("namespace")
	qualified := slices.ContainsFunc(l.words, func(w word) bool { return w.flag == nil && strings.Contains(w.value, "/") })
	usesDefault := f != nil && f.DefValue == namespaced.Default
	namesNamespace := qualified || l.Value("namespace")+l.Value("filename") != ""
	if !usesDefault || fallback == namespaced.Default || namesNamespace {
		return args
	}
	return append([]string{"--namespace=" + fallback}, args...)
}

// Namespaces returns the words that may be namespaces which the user wants to see.
func (l *KubectlLine) Namespaces(fallback string) []string {
	names := []string{cmp.Or(l.namespace, l.Value("namespace"), fallback)}
	for _, w := range l.words {
		for _, match := range namespaceInName.FindAllStringSubmatch(w.value, 4) {
			names = append(names, match[1])
		}
	}
	return names[:min(len(names), 32)]
}
