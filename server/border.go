package server

import (
	"context"
	"strings"
)

// checkFirewalls checks that containers can reach machines outside the node. Its message names the firewall
// chains to which varve has added rules for this.
func (s agentService) checkFirewalls(context.Context) (string, error) {
	admitted, err := s.Firewalls()
	if err != nil {
		return "", err
	}
	if len(admitted) == 0 {
		return "no other firewall drops packets of containers", nil
	}
	return "varve added rules that accept containers' packets in " + strings.Join(admitted, ", "), nil
}
