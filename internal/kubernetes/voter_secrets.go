package kubernetes

import (
	"context"
	"fmt"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// voterTokenSeconds is the longest lifetime that the admission policy allows.
const voterTokenSeconds int64 = 3600

// VoterToken returns a token of the ServiceAccount varve-voter for one hour. Without audiences it is for the API server.
// Only a node that may vote gets one.
func (c *Client) VoterToken(ctx context.Context, audiences ...string) (string, error) {
	request := &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{Audiences: audiences, ExpirationSeconds: new(voterTokenSeconds)},
	}
	var response authenticationv1.TokenRequest
	err := c.core.Post().Namespace(c.namespace).Resource("serviceaccounts").
		Name(voterAccount).SubResource("token").Body(request).Do(ctx).Into(&response)
	if err != nil {
		return "", fmt.Errorf("token of %s/%s: %w", c.namespace, voterAccount, err)
	}
	return response.Status.Token, nil
}

// VoterSecret returns the data of a Secret that only nodes that may vote can read. A missing Secret has none.
func (c *Client) VoterSecret(ctx context.Context, name string) (map[string][]byte, error) {
	var s corev1.Secret
	token, err := c.VoterToken(ctx)
	if err != nil {
		return nil, err
	}
	err = c.core.Get().Namespace(c.namespace).Resource("secrets").Name(name).SetHeader("Authorization", "Bearer "+token).Do(ctx).Into(&s)
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("secret %s/%s: %w", c.namespace, name, err)
	}
	return s.Data, nil
}
