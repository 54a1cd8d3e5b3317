package audit

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// ownURL is only for the syntax: no request leaves the process.
const ownURL = "http://varve"

func trafficClient(api http.Handler) varvev1connect.TrafficServiceClient {
	return varvev1connect.NewTrafficServiceClient(handlerClient{api}, ownURL)
}

func flowClient(api http.Handler) varvev1connect.FlowServiceClient {
	return varvev1connect.NewFlowServiceClient(handlerClient{api}, ownURL)
}

// handlerClient calls a handler in this process. It keeps the whole response in memory, so a stream must be short.
type handlerClient struct{ handler http.Handler }

// Do implements connect.HTTPClient.
func (c handlerClient) Do(r *http.Request) (_ *http.Response, err error) {
	defer func() {
		if recover() != nil { // the server has logged it
			err = fmt.Errorf("%s failed; see the agent's log", r.URL.Path)
		}
	}()
	defer r.Body.Close()
	w := &response{header: http.Header{}}
	c.handler.ServeHTTP(w, r)
	return &http.Response{StatusCode: cmp.Or(w.status, http.StatusOK), Header: w.header, Body: io.NopCloser(&w.Buffer)}, nil
}

// response is an [http.ResponseWriter] in memory.
type response struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *response) Header() http.Header    { return w.header }
func (w *response) WriteHeader(status int) { w.status = status }
func (w *response) Flush()                 {}
