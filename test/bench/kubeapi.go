package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// kubeAPI is a real API server of Kubernetes with its etcd, in a namespace of their own, and a client of it.
type kubeAPI struct {
	testkube.ControlPlane
	at       *path // its node is the namespace, which has the bridge br0 for the nodes
	client   *http.Client
	services int // how many it has
}

const (
	kubeAddress = "192.0.2.1"
	slicesPath  = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
	// kubeLimit bounds each wait for a program of Kubernetes.
	kubeLimit = 5 * time.Minute
	// kubeWriters is the number of requests at a time that create objects.
	kubeWriters = 16
)

func newKubeAPI(dir string) *kubeAPI {
	k := &kubeAPI{ControlPlane: testkube.ControlPlane{
		Dir:          dir,
		Address:      netip.MustParseAddrPort(kubeAddress + ":6443"),
		EtcdPort:     2379,
		EtcdPeerPort: 2380,
	}}
	k.at = &path{name: "kube", label: "the API server", setup: k.start}
	k.client = &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: kubeWriters,
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true}, // nobody else is in the namespace
		DialContext: func(ctx context.Context, network, address string) (c net.Conn, err error) {
			err = inNamespace(k.at.node(), func() error {
				c, err = new(net.Dialer).DialContext(ctx, network, address)
				return err
			})
			return c, err
		},
	}}
	return k
}

func (k *kubeAPI) start(ctx context.Context, pt *path) (func() error, error) {
	err := pt.shell(ctx,
		"ip -n $N link add br0 address 02:00:00:00:00:01 type bridge; ip -n $N addr add "+kubeAddress+"/24 dev br0; ip -n $N link set br0 up")
	if err = errors.Join(err, os.MkdirAll(k.Dir, 0o700), k.WriteFiles()); err != nil {
		return nil, err
	}
	etcd, err := startKubeProgram(ctx, k.Dir, pt.node(), "etcd", k.EtcdArgs()...)
	if err != nil {
		return nil, err
	}
	// For each new service, the allocator of Kubernetes 1.34 counts all addresses in use. With 10,000 services that
	// takes minutes, so this is the older allocator. Changes of EndpointSlices use neither.
	api, err := startKubeProgram(ctx, k.Dir, pt.node(), "kube-apiserver", append(k.APIServerArgs(),
		"--advertise-address="+kubeAddress, "--emulated-version=1.33", "--feature-gates=MultiCIDRServiceAllocator=false")...)
	if err != nil {
		etcd.kill()
		return nil, err
	}
	down := func() error { api.kill(); etcd.kill(); return nil }
	if err := retry(ctx, func() error { return k.send(ctx, http.MethodGet, "/readyz", "") }); err != nil {
		return nil, errors.Join(err, down(), lastLines(filepath.Join(k.Dir, "kube-apiserver.log")))
	}
	return down, nil
}

// startKubeProgram starts a program of Kubernetes in a network namespace. Its log is NAME.log in dir.
func startKubeProgram(ctx context.Context, dir, namespace, name string, args ...string) (*server, error) {
	program, err := testkube.Program(name)
	if err != nil {
		return nil, err
	}
	logs, err := os.Create(filepath.Join(dir, name+".log"))
	if err != nil {
		return nil, err
	}
	defer logs.Close()
	s := &server{cmd: exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + namespace, program}, args...)...)}
	s.cmd.Stdout, s.cmd.Stderr = logs, logs
	return s, s.cmd.Start()
}

// lastLines returns the end of a log as an error, or nil if no file is named.
func lastLines(file string) error {
	if file == "" {
		return nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return fmt.Errorf("%s ends with:\n%s", filepath.Base(file), text[max(0, len(text)-2000):])
}

// retry calls try until it succeeds, for at most kubeLimit.
func retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, kubeLimit)
	defer cancel()
	return testwait.PollEvery(ctx, 100*time.Millisecond, func(context.Context) error { return try() })
}

// request returns the body of a successful answer. The caller must close it.
func (k *kubeAPI) request(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, k.URL()+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + testkube.Token}, "Content-Type": {"application/json"}}
	resp, err := k.client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return nil, errors.Join(fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text), err)
	}
	return resp.Body, nil
}

func (k *kubeAPI) send(ctx context.Context, method, path, body string) error {
	answer, err := k.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	_, err = io.Copy(io.Discard, answer)
	return err
}

// addNode connects the node of a path to the API server, and creates its Node. No packet gets beyond the API server's
// namespace. host is the last byte of the node's address.
func (k *kubeAPI) addNode(ctx context.Context, pt *path, name string, host int) error {
	address := fmt.Sprintf("192.0.2.%d", host)
	if err := pt.shell(ctx, fmt.Sprintf(`
ip -n $N link add eth0 type veth peer name node%[1]d netns %[2]s; ip -n %[2]s link set node%[1]d master br0 up
ip -n $N addr add %[3]s/24 dev eth0; ip -n $N link set eth0 up; ip -n $N route add default via %[4]s`,
		host, k.at.node(), address, kubeAddress)); err != nil {
		return err
	}
	return k.send(ctx, http.MethodPost, "/api/v1/nodes",
		fmt.Sprintf(`{"metadata": {"name": %q}, "status": {"addresses": [{"type": "InternalIP", "address": %q}]}}`, name, address))
}

// kubeServiceIP returns the address of a service. The first address of the range is the API server's.
func kubeServiceIP(i int) string { return serviceIP(i + 1) }

// growTo creates services until there are count. Each has one backend, which does not exist.
func (k *kubeAPI) growTo(ctx context.Context, count int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(kubeWriters)
	for i := k.services + 1; i <= count && ctx.Err() == nil; i++ {
		g.Go(func() error {
			service := fmt.Sprintf(`{"metadata": {"name": "s%d"}, "spec": {"clusterIP": %q, "ports": [{"port": %d}]}}`,
				i, kubeServiceIP(i), trafficPort)
			return errors.Join(
				k.send(ctx, http.MethodPost, "/api/v1/namespaces/default/services", service),
				k.send(ctx, http.MethodPost, slicesPath, endpointSlice(i, fmt.Sprintf("10.200.%d.%d", i/250, i%250))))
		})
	}
	k.services = count
	return g.Wait()
}

func endpointSlice(service int, backend string) string {
	return fmt.Sprintf(`{"metadata": {"name": "s%[1]d", "labels": {"kubernetes.io/service-name": "s%[1]d"}}, "addressType": "IPv4",
"ports": [{"name": "", "port": %[2]d}], "endpoints": [{"addresses": [%[3]q], "conditions": {"ready": true}}]}`,
		service, trafficPort, backend)
}

// setBackend replaces the backend of a service.
func (k *kubeAPI) setBackend(ctx context.Context, service int, backend string) error {
	return k.send(ctx, http.MethodPut, fmt.Sprintf("%s/s%d", slicesPath, service), endpointSlice(service, backend))
}

// watch begins to watch the EndpointSlice of a service. next waits for its next change.
func (k *kubeAPI) watch(ctx context.Context, service int) (next, stop func() error, err error) {
	body, err := k.request(ctx, http.MethodGet,
		fmt.Sprintf("%s?watch=1&resourceVersion=0&fieldSelector=metadata.name=s%d", slicesPath, service), "")
	if err != nil {
		return nil, nil, err
	}
	events := bufio.NewReader(body)
	next = func() error { _, err := events.ReadBytes('\n'); return err }
	if err := next(); err != nil { // the first event has the slice as it is
		return nil, nil, errors.Join(err, body.Close())
	}
	return next, body.Close, nil
}
