package accesscmd

import (
	"context"
	"time"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/connection"
)

// isRenewal reports whether nothing of value is lost if a context replaces an old one: the old credential is the same, has expired,
// or has the same holder. In doubt, it returns false.
func isRenewal(ctx context.Context, old, next *connection.RemoteContext) bool {
	if old.Credential == next.Credential {
		return true
	}
	before, err := old.Credentials()
	if err != nil {
		return false
	}
	if time.Now().After(before.Certificate().NotAfter) {
		return true
	}
	after, err := next.Credentials()
	if err != nil {
		return false
	}
	holders := holdersOf(ctx, next.Server, api.WithCredentials(after))
	return holders[before.ID()] != "" && holders[before.ID()] == holders[after.ID()]
}

// holdersOf returns the names of a cluster's valid certificates by their ids. It returns none if the cluster does not tell them.
func holdersOf(ctx context.Context, server string, credentials api.Option) map[string]string {
	c, err := api.New(server, api.WithoutSession(), credentials)
	if err != nil {
		return nil
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, calls.LastAnswerTimeout)
	defer cancel()
	list, err := c.Certificates.List(ctx, calls.BeforeChange(&varvev1.ListCertificatesRequest{}))
	if err != nil {
		return nil
	}
	holders := map[string]string{}
	for _, x := range list.Msg.Certificates {
		holders[x.Id] = x.Name
	}
	return holders
}
