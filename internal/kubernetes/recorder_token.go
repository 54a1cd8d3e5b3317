package kubernetes

import (
	"net/http"
	"sync/atomic"

	"k8s.io/client-go/rest"
)

// renewing reads the kubeconfig again when the API server refuses its token. client-go does that only for plugins.
type renewing struct {
	next http.RoundTripper
	// load returns the present token for the same server, or "".
	load  func() string
	token *atomic.Pointer[string]
}

// renewTokens makes the clients of a config use the token that load gives later.
func renewTokens(config *rest.Config, load func() (*rest.Config, error)) {
	host, token := config.Host, new(atomic.Pointer[string])
	present := func() string {
		now, err := load()
		if err != nil || now.Host != host {
			return ""
		}
		return now.BearerToken
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return renewing{next, present, token} })
}

func (t renewing) RoundTrip(r *http.Request) (*http.Response, error) {
	if token := t.token.Load(); token != nil {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+*token)
	}
	response, err := t.next.RoundTrip(r)
	if err != nil || response.StatusCode != http.StatusUnauthorized {
		return response, err
	}
	token := t.load()
	if token == "" || r.Header.Get("Authorization") == "Bearer "+token {
		return response, nil
	}
	t.token.Store(&token)
	if r.Method != http.MethodGet {
		return response, nil
	}
	_ = response.Body.Close() // nobody reads it
	return t.RoundTrip(r)
}
