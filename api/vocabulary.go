package api

import (
	"context"
	"sync"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
)

var vocabularyID = sync.OnceValue(func() string { return log.CurrentVocabulary().ID() })

// withVocabulary tells a node which events this client can read.
type withVocabulary struct{}

func (withVocabulary) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc { return next }

func (withVocabulary) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		c := next(ctx, spec)
		c.RequestHeader().Set(socket.VocabularyHeader, vocabularyID())
		return c
	}
}

func (withVocabulary) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
