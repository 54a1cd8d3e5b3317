// Package unconfirmed lets the caller of any change ask which nodes have not confirmed it. The question is a header of the
// request, and the answer is in the trailers of the response.
package unconfirmed

import (
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	askHeader     = "Varve-Name-Behind"
	behindTrailer = "Varve-Behind-Bin" // has a NodeBehind for each node
)

// AskIf adds the question to the header of a request, if wanted is true.
func AskIf(wanted bool, header http.Header) {
	if wanted {
		header.Set(askHeader, "true")
	}
}

// RequestIf makes a request that has the question, if wanted is true.
func RequestIf[T any](wanted bool, message *T) *connect.Request[T] {
	r := connect.NewRequest(message)
	AskIf(wanted, r.Header())
	return r
}

// IsAsked reports whether the header of a request has the question.
func IsAsked(header http.Header) bool { return header.Get(askHeader) != "" }

// Answer adds the nodes to the trailers of a response.
func Answer(trailer http.Header, behind []*varvev1.NodeBehind) {
	for _, b := range behind {
		encoded, _ := proto.Marshal(b) // a reason that is not UTF-8 gives a value that Nodes still counts
		trailer.Add(behindTrailer, connect.EncodeBinaryHeader(encoded))
	}
}

// Nodes returns the nodes in the trailers of a response. A value that cannot be read counts as a node.
func Nodes(trailer http.Header) (behind []*varvev1.NodeBehind) {
	for _, value := range trailer.Values(behindTrailer) {
		b := new(varvev1.NodeBehind)
		encoded, err := connect.DecodeBinaryHeader(value)
		if err == nil {
			err = proto.Unmarshal(encoded, b)
		}
		if err != nil {
			b.Reason = "the agent's answer about it cannot be read"
		}
		behind = append(behind, b)
	}
	return behind
}
