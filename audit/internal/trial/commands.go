package trial

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// LabelCommands returns the commands that give endpoints the labels that they have here. others are the endpoints whose
// ports or service account differ, which no command changes.
func (s *State) LabelCommands() (commands, others []string) {
	for e := range s.View().Endpoints() {
		now, ok := s.start.Endpoint(e.Ref)
		if !ok {
			continue
		}
		if now.ServiceAccount != e.ServiceAccount || !slices.Equal(now.NamedPorts, e.NamedPorts) {
			others = append(others, e.Ref.String())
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
			commands = append(commands, fmt.Sprintf("varve endpoint label %s %s", e.Ref, strings.Join(args, " ")))
		}
	}
	return commands, others
}
