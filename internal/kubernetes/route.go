package kubernetes

import (
	"fmt"
	"math"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/internal/kit/apiroute"
)

// urlsVariable is the variable of the agent's flag --k8s-api-server-urls. Other commands in the chart's pods read it too.
const urlsVariable = "VARVE_K8S_API_SERVER_URLS"

// podRouter returns the Router that all Clients of a process in a pod share.
var podRouter = sync.OnceValues(func() (*apiroute.Router, error) {
	config, err := rest.InClusterConfig()
	if err != nil {
		return nil, err
	}
	hosts, err := apiroute.ParseURLs(os.Getenv(urlsVariable))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", urlsVariable, err)
	}
	dialWithoutServices(config)
	router := newRouter(config)
	router.Prefer(hosts)
	return router, nil
})

func newRouter(config *rest.Config) *apiroute.Router {
	return apiroute.New(apiroute.Config{
		Host: strings.TrimPrefix(config.Host, "https://"),
		Dial: config.Dial,
		Transport: func(serverName string, dial apiroute.DialFunc) (http.RoundTripper, error) {
			own := rest.CopyConfig(config)
			own.UserAgent = userAgent
			own.ServerName = serverName
			own.Dial = dial
			// This is the default. Setting it keeps the transport out of client-go's cache.
			own.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
			return rest.TransportFor(own)
		},
	})
}

// Router returns what chooses the API server's address. It is nil unless the Client comes from [InCluster].
func (c *Client) Router() *apiroute.Router {
	router, _ := c.config.Transport.(*apiroute.Router)
	return router
}

// reflectorOptions lets a reflector try again within 6 seconds. By default it waits for up to a minute.
func reflectorOptions(name string) cache.ReflectorOptions {
	backoff := &wait.Backoff{Duration: time.Second / 2, Factor: 2, Cap: 4 * time.Second, Jitter: 0.5, Steps: math.MaxInt32}
	return cache.ReflectorOptions{Name: name, Backoff: backoff}
}
