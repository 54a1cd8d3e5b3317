package trial

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/verdict/finding"
)

// Steps make endpoints and nodes as they are in a State.
type Steps struct {
	Commands []string
	// Notes are about the commands, and about what no command changes.
	Notes []finding.Finding
	// Manual says that the commands alone are not enough.
	Manual bool
}

// Steps returns the steps from the start of the State to its present.
func (s *State) Steps() Steps {
	var steps Steps
	steps.addEndpoints(s)
	steps.addNodes(s)
	steps.addSettings(s)
	return steps
}

func (steps *Steps) addEndpoints(s *State) {
	for e := range s.View().Endpoints() {
		now, ok := s.start.Endpoint(e.Ref)
		if !ok {
			continue
		}
		if now.ServiceAccount != e.ServiceAccount || !slices.Equal(now.NamedPorts, e.NamedPorts) {
			steps.Manual = true
			steps.Notes = append(steps.Notes, finding.CreateAgain{Subject: e.Ref.String()})
		}
		if now.AuditMode != e.AuditMode {
			mode := map[bool]string{true: "Enabled", false: "Disabled"}[e.AuditMode]
			steps.Commands = append(steps.Commands, fmt.Sprintf("varve endpoint config %s PolicyAuditMode=%s", e.Ref, mode))
			steps.Notes = append(steps.Notes, finding.OnlyAudited{Subject: e.Ref.String()})
		}
		args := strings.Join(labelArgs(now.Labels, e.Labels), " ")
		switch {
		case args == "":
		case Orchestrated(s.start, now):
			steps.Commands = append(steps.Commands, fmt.Sprintf("kubectl label pod %s -n %s --overwrite %s", e.Ref.Name, e.Ref.Namespace, args))
		default:
			steps.Commands = append(steps.Commands, fmt.Sprintf("varve endpoint label %s %s", e.Ref, args))
		}
	}
}

// labelArgs returns the arguments with which a command turns some labels into others.
func labelArgs(now, wanted map[string]string) (args []string) {
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		if has, ok := now[key]; !ok || has != wanted[key] {
			args = append(args, key+"="+wanted[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(now)) {
		if _, stays := wanted[key]; !stays {
			args = append(args, key+"-")
		}
	}
	return args
}
