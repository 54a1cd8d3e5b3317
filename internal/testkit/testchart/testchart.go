// Package testchart serves Helm charts on loopback, as a repository and as an OCI registry.
package testchart

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// Server has charts. Its methods may be called concurrently.
type Server struct {
	// URL is that of the repository, and OCI that of the registry, which has no TLS.
	URL, OCI string

	mu       sync.Mutex
	files    map[string][]byte   // by the paths of their URLs
	versions map[string][]string // by the name of the chart
	requests int
}

// Serve starts a server without charts. It ends with the test.
func Serve(t testing.TB) *Server {
	s := &Server{files: map[string][]byte{}, versions: map[string][]string{}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.URL = server.URL
	s.OCI = "oci://" + server.Listener.Addr().String() + "/charts"
	return s
}

const manifestType = "application/vnd.oci.image.manifest.v1+json"

// ServeHTTP implements [http.Handler].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	data, ok := s.files[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	if strings.Contains(r.URL.Path, "/manifests/") {
		w.Header().Set("Content-Type", manifestType)
	}
	w.Header().Set("Docker-Content-Digest", digest(data))
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	_, _ = w.Write(data) // the client reports it
}

// Requests returns how many requests the server has got.
func (s *Server) Requests() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests
}

type object = map[string]any

// Add publishes a chart, and returns its digest in the registry. It adds Chart.yaml to the files.
func (s *Server) Add(t testing.TB, name, version string, files map[string]string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	archive, repository := Pack(t, name, version, files), "/v2/charts/"+name
	blob := func(mediaType string, data []byte) object {
		s.files[repository+"/blobs/"+digest(data)] = data
		return object{"mediaType": mediaType, "digest": digest(data), "size": len(data)}
	}
	manifest := marshal(object{
		"schemaVersion": 2,
		"mediaType":     manifestType,
		"config":        blob("application/vnd.cncf.helm.config.v1+json", marshal(metadata(name, version))),
		"layers":        []object{blob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive)},
	})
	s.versions[name] = append(s.versions[name], version)
	s.files[repository+"/manifests/"+version] = manifest
	s.files[repository+"/manifests/"+digest(manifest)] = manifest
	s.files[repository+"/tags/list"] = marshal(object{"tags": s.versions[name]})
	s.files["/"+name+"-"+version+".tgz"] = archive
	s.files["/index.yaml"] = s.index()
	return digest(manifest)
}

func (s *Server) index() []byte {
	entries := map[string][]object{}
	for name, versions := range s.versions {
		for _, version := range versions {
			entry := metadata(name, version)
			entry["urls"] = []string{name + "-" + version + ".tgz"}
			entries[name] = append(entries[name], entry)
		}
	}
	return marshal(object{"apiVersion": "v1", "entries": entries})
}

// Pack returns the archive of a chart. It adds Chart.yaml to the files.
func Pack(t testing.TB, name, version string, files map[string]string) []byte {
	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	w := tar.NewWriter(zipped)
	var errs []error
	add := func(path string, data []byte) {
		errs = append(errs, w.WriteHeader(&tar.Header{Name: name + "/" + path, Mode: 0o644, Size: int64(len(data))}))
		_, err := w.Write(data)
		errs = append(errs, err)
	}
	add("Chart.yaml", marshal(metadata(name, version)))
	for path, text := range files {
		add(path, []byte(text))
	}
	if err := errors.Join(append(errs, w.Close(), zipped.Close())...); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

func metadata(name, version string) object {
	return object{"apiVersion": "v2", "name": name, "version": version}
}

func digest(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

func marshal(o object) []byte {
	text, _ := json.Marshal(o) // it has only strings and numbers
	return text
}
