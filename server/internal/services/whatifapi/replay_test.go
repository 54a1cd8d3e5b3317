package whatifapi

import (
	"net/http"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/server/internal/fanout"
)

// oldNode answers each call with "unimplemented", as a node of an earlier release does.
type oldNode struct{}

func (oldNode) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	return &http.Response{StatusCode: http.StatusNotFound, ProtoMajor: 2, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
}

func TestANodeOfAnEarlierReleaseIsTooOld(t *testing.T) {
	_, err := replayAt(t.Context(), fanout.Node{HTTP: oldNode{}, URL: "http://two"}, new(varvev1.ReplayNodeRequest), nil)
	if connect.CodeOf(err) != connect.CodeUnimplemented || fanout.Problem(err) != fanout.ErrOldNode.Error() {
		t.Errorf("got %v", err)
	}
}
