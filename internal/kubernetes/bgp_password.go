package kubernetes

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// BGPPassword returns the key "password" of a Secret.
func (c *Client) BGPPassword(ctx context.Context, namespace, name string) ([]byte, error) {
	var s corev1.Secret
	if err := c.core.Get().Namespace(namespace).Resource("secrets").Name(name).Do(ctx).Into(&s); err != nil {
		return nil, fmt.Errorf("secret %s/%s: %w", namespace, name, err)
	}
	password, ok := s.Data["password"]
	if !ok {
		return nil, fmt.Errorf("secret %s/%s lacks the key password; add it", namespace, name)
	}
	return password, nil
}
