package member

import (
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// A voter's token works for one machine. Its first use issues it again, in the name of that machine. It is not revoked,
// because the machine must be able to ask again if the answer gets lost.
const usedPrefix = "used/"

// holderOf returns the key and the name of the machine that has used a voter's token, or "".
func holderOf(token *fsm.Credential) (key, node string) {
	if rest, used := strings.CutPrefix(token.Name, usedPrefix); used {
		key, node, _ = strings.Cut(rest, "/")
	}
	return key, node
}

// UsedBy returns the node that has used a voter's token, or "".
func UsedBy(token *fsm.Credential) string {
	_, node := holderOf(token)
	return node
}

// usedName returns the name of a token that the machine of a request has used. Its key follows from a secret in its state directory.
func usedName(a JoinRequest) string {
	const maxNodeRunes = 63 // the log limits the name of a credential
	return fmt.Sprintf("%s%s/%.*s", usedPrefix, trust.IDOfKey(a.PublicKey), maxNodeRunes, a.Node)
}

// CheckUnused returns an error if another machine has used a voter's token.
func CheckUnused(token *fsm.Credential, a JoinRequest) error {
	if key, node := holderOf(token); key != "" && key != trust.IDOfKey(a.PublicKey) {
		return fmt.Errorf("a voter's token works once, and node %s has used this one; create another one with `varve token create --voter`", node)
	}
	return nil
}

// Use gives a voter's token to the machine of a request. Of several machines that ask at once, one gets nil.
func (g *Admitter) Use(ctx context.Context, token *fsm.Credential, a JoinRequest) error {
	if token.Worker || a.NodeToken != "" || token.Name == usedName(a) {
		return nil
	}
	if err := CheckUnused(token, a); err != nil {
		return err
	}
	used := &eventpb.Event{
		ExpectedRevision: new(uint64(token.Revision)),
		Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
			Id: token.ID, Kind: token.Kind, Role: token.Role, Name: usedName(a), SecretHash: token.SecretHash[:], ExpiresUnixNs: token.ExpiresNS,
		}},
	}
	err := g.append(ctx, &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "token:" + token.ID}, used)
	if now, ok := g.Log.View().Credential(token.ID); err != nil && (!ok || now.Revision != token.Revision) {
		return ErrAskAgain // the next request sees what has changed
	}
	return err
}
