package serving

import (
	"context"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/bgp/link"
)

// Edge is an optional ability of the server's AddressOwners.
type Edge interface {
	// Relieve is HandOver, and also returns how many prefixes the node no longer announces by BGP.
	Relieve(context.Context) (moved, withdrawn int, err error)
	// PlanSpread returns, on the leader, the moves that would spread the addresses evenly.
	PlanSpread() (*varvev1.PlanSpreadResponse, error)
	// AnswerSpeaker checks and answers the question of another node's BGP speaker.
	AnswerSpeaker(link.Question) (link.Answer, error)
}
