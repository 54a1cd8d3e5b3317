package nodes

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
)

// calleePrefix begins the ALPN name "varve-callee/NAME/ID/CA", with digests of what the caller expects. A caller ends the
// handshake with a server of another cluster, so only its ClientHello can say that. A server chooses this name to
// answer: "I have that name, but I have created another cluster".
const calleePrefix = "varve-callee/"

// digest keeps names out of the ClientHello, which is not encrypted.
func digest[T string | []byte](value T) string {
	sum := sha256.Sum256([]byte(value))
	return hex.EncodeToString(sum[:8])
}

// callByName makes a connection name its callee, and notes if a node of another cluster answers to that name.
func (g *TwinGuard) callByName(config *tls.Config, callee member.Peer, address string) {
	name := calleePrefix + digest(callee.Name) + "/" + digest(callee.ID) + "/" + digest(g.Credentials.Authority())
	config.NextProtos = append(config.NextProtos, name)
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := verify(s)
		if s.NegotiatedProtocol == name && errors.Is(err, trust.ErrOtherAuthority) {
			g.namesakes.add(callee.Name+" at "+address, time.Now())
		}
		return err
	}
}

// answerStranger notes a caller that expects a node with this name in another cluster, and returns the ALPN name that
// tells it so. It returns "" for other callers, and unless this node has created its cluster and is its only voter.
func (g *TwinGuard) answerStranger(hello *tls.ClientHelloInfo) string {
	prefix := calleePrefix + digest(g.Node) + "/"
	expected := withPrefix(hello.SupportedProtos, prefix)
	id, authority, ok := strings.Cut(expected, "/")
	expectsNamesake := ok && id != digest(g.ServerID) && authority != digest(g.Credentials.Authority())
	if !expectsNamesake || !member.MayJoin(g.StateDir, g.ServerID) {
		return ""
	}
	g.strangers.add(twinHostOf(hello.Conn.RemoteAddr().String()).String(), time.Now())
	return prefix + expected
}
