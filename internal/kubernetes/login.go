package kubernetes

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/login"
)

const (
	signingRequestsPath = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
	accessReviewsPath   = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
	// loginQPS limits the requests for all logins together.
	loginQPS = 200
)

// logins is the API server for the login server.
type logins struct{ client *Client }

// Logins implements [orchestrator.LoginProvider]. Logins have their own limit of requests, so they do not delay the follower.
func (c *Client) Logins() (orchestrator.LoginCluster, error) { return newLogins(c.config) }

// Logins implements [orchestrator.LoginProvider]. Only for logins does a recorder write.
func (r *recorder) Logins() (orchestrator.LoginCluster, error) { return newLogins(r.writable) }

func newLogins(config *rest.Config) (orchestrator.LoginCluster, error) {
	client, err := newClient(config, "", loginQPS, loginQPS)
	return logins{client}, err
}

func (l logins) Take(ctx context.Context, name string) (orchestrator.User, error) {
	var request struct {
		Metadata metav1.ObjectMeta `json:"metadata"`
		Spec     struct {
			orchestrator.User
			SignerName string `json:"signerName"`
		} `json:"spec"`
	}
	err := callJSON(ctx, l.client.core.Get().AbsPath(signingRequestsPath, name), nil, &request)
	if apierrors.IsNotFound(err) || (err == nil && request.Spec.SignerName != login.Signer) {
		return orchestrator.User{}, login.ErrNoRequest
	}
	if err == nil {
		options := metav1.NewPreconditionDeleteOptions(string(request.Metadata.UID))
		err = callJSON(ctx, l.client.core.Delete().AbsPath(signingRequestsPath, name), options, nil)
	}
	if err != nil {
		return orchestrator.User{}, fmt.Errorf("CertificateSigningRequest: %w", err)
	}
	return request.Spec.User, nil
}

func (l logins) MayGet(ctx context.Context, u orchestrator.User, resource, namespace string) (bool, error) {
	spec := map[string]any{
		"user": u.Name, "uid": u.UID, "groups": u.Groups, "extra": u.Extra,
		"resourceAttributes": map[string]string{"verb": "get", "group": login.Group, "resource": resource, "namespace": namespace},
	}
	var review struct {
		Status struct {
			Allowed bool `json:"allowed"`
		} `json:"status"`
	}
	if err := callJSON(ctx, l.client.core.Post().AbsPath(accessReviewsPath), map[string]any{"spec": spec}, &review); err != nil {
		return false, fmt.Errorf("SubjectAccessReview: %w", err)
	}
	return review.Status.Allowed, nil
}

func (l logins) Namespaces(ctx context.Context) (map[string]int64, error) {
	var list corev1.NamespaceList
	if err := l.client.core.Get().Resource("namespaces").Do(ctx).Into(&list); err != nil {
		return nil, fmt.Errorf("namespaces: %w", err)
	}
	created := map[string]int64{}
	for _, n := range list.Items {
		created[n.Name] = n.CreationTimestamp.UnixNano()
	}
	return created, nil
}

// Prove creates the CertificateSigningRequest of a login. Its key is thrown away.
func (k *Kubectl) Prove(ctx context.Context, name string) error {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	request := map[string]any{
		"metadata": map[string]string{"name": name},
		"spec": map[string]any{
			"signerName": login.Signer,
			"usages":     []string{"digital signature"},
			"request":    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
		},
	}
	err = callJSON(ctx, k.client.core.Post().AbsPath(signingRequestsPath), request, nil)
	if apierrors.IsForbidden(err) {
		return errors.Join(err, errNoLogin)
	}
	return err
}

// callJSON makes a request to an API group whose types are not imported. body and answer may be nil.
func callJSON(ctx context.Context, r *rest.Request, body, answer any) error {
	r.SetHeader("Accept", runtime.ContentTypeJSON)
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return err
		}
		r.SetHeader("Content-Type", runtime.ContentTypeJSON).Body(text)
	}
	result := r.Do(ctx)
	if err := result.Error(); err != nil || answer == nil {
		return err
	}
	text, _ := result.Raw() // its error is that of Error
	return json.Unmarshal(text, answer)
}
