package trial

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// EndpointCommands returns the commands that make endpoints as they are here. notes are sentences about them, and about
// what no command changes.
func (s *State) EndpointCommands() (commands, notes []string) {
	severalNodes := len(slices.Collect(s.start.Nodes())) > 1
	for e := range s.View().Endpoints() {
		now, ok := s.start.Endpoint(e.Ref)
		if !ok {
			continue
		}
		if now.ServiceAccount != e.ServiceAccount || !slices.Equal(now.NamedPorts, e.NamedPorts) {
			notes = append(notes, fmt.Sprintf("%s must get its earlier ports and service account: create it again with these.", e.Ref))
		}
		local := now.AuditMode != e.AuditMode
		if local {
			commands = append(commands, fmt.Sprintf("varve endpoint config %s PolicyAuditMode=%s", e.Ref, map[bool]string{true: "Enabled", false: "Disabled"}[e.AuditMode]))
			notes = append(notes, fmt.Sprintf("Only audit mode has let it pass at %s, so a rule that allows it is the better repair.", e.Ref))
		}
		var args []string
		for _, key := range slices.Sorted(maps.Keys(e.Labels)) {
			if has, ok := now.Labels[key]; !ok || has != e.Labels[key] {
				args = append(args, key+"="+e.Labels[key])
			}
		}
		for _, key := range slices.Sorted(maps.Keys(now.Labels)) {
			if _, stays := e.Labels[key]; !stays {
				args = append(args, key+"-")
			}
		}
		switch {
		case len(args) == 0:
		case Orchestrated(s.start, now):
			commands = append(commands, fmt.Sprintf("kubectl label pod %s -n %s --overwrite %s", e.Ref.Name, e.Ref.Namespace, strings.Join(args, " ")))
		default:
			local = true
			commands = append(commands, fmt.Sprintf("varve endpoint label %s %s", e.Ref, strings.Join(args, " ")))
		}
		if local && severalNodes {
			notes = append(notes, fmt.Sprintf("Run `varve endpoint` for %s on node %s.", e.Ref, e.Node))
		}
	}
	return commands, notes
}
