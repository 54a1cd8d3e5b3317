package testcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
)

// Varve runs a command on a machine, and returns its output. For a command that may fail, use the machine's Varve.
// It accepts the exit code 4 only as [Machine.Change] does.
func (k *Kit) Varve(m *Machine, args ...string) string {
	k.Helper()
	out, err := m.Change(k.lasting(), args...)
	k.Must(err)
	return out
}

// VarveLine is [Kit.Varve] for a command whose arguments are separated by spaces.
func (k *Kit) VarveLine(m *Machine, command string) string {
	k.Helper()
	return k.Varve(m, strings.Fields(command)...)
}

// VarveJSON runs a command with "-o json", and decodes its output.
func (k *Kit) VarveJSON(m *Machine, into any, args ...string) {
	k.Helper()
	k.Must(json.Unmarshal([]byte(k.Varve(m, append(args, "-o", "json")...)), into))
}

// Apply applies manifests with `varve GROUP apply`, and returns the output.
func (k *Kit) Apply(m *Machine, group string, manifests ...string) string {
	k.Helper()
	return k.Varve(m, group, "apply", "-f", k.File("manifest.yaml", strings.Join(manifests, "\n---\n")))
}

// Invitation runs `varve token create`, and returns the flags of the agent in the command that it prints. Without
// flags, the token is for one machine that may vote.
func (k *Kit) Invitation(m *Machine, flags ...string) []string {
	k.Helper()
	if len(flags) == 0 && strings.Contains(k.Varve(m, "token", "create", "--help"), "--voter") { // a release may lack the flag
		flags = []string{"--voter"}
	}
	line := k.Varve(m, append([]string{"token", "create"}, flags...)...)
	words := strings.Fields(line)
	if len(words) != 6 || strings.Join(words[:2], " ") != "varve agent" {
		k.Fatalf("token create printed %q", line)
	}
	return words[2:]
}

// Healthy waits until `varve status` succeeds on a machine.
func (k *Kit) Healthy(m *Machine) {
	k.Helper()
	k.Eventually("the status of "+m.Name, func(ctx context.Context) error {
		_, err := m.Varve(ctx, "status")
		return err
	})
}

// Prints waits until a command prints all the texts, whatever its exit code. Spaces separate its arguments.
func (k *Kit) Prints(m *Machine, command string, texts ...string) {
	k.Helper()
	k.Eventually("varve "+command+" at "+m.Name, func(ctx context.Context) error {
		out, err := m.Varve(ctx, strings.Fields(command)...)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return fmt.Errorf("no %q in:\n%s", text, fmt.Sprint(out, err))
			}
		}
		return nil
	})
}

// PrintsMatch waits until the output of a command matches, whatever its exit code. It returns the groups.
func (k *Kit) PrintsMatch(m *Machine, pattern string, args ...string) (groups []string) {
	k.Helper()
	k.Eventually(pattern+" at "+m.Name, func(ctx context.Context) error {
		out, err := m.Varve(ctx, args...)
		groups = regexp.MustCompile(pattern).FindStringSubmatch(out)
		if groups == nil {
			return fmt.Errorf("no match in:\n%s", fmt.Sprint(out, err))
		}
		return nil
	})
	return groups
}
