package varvev1connect_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// fakeAgent embeds the unimplemented handler, so that it still compiles when the service gets another call.
type fakeAgent struct {
	varvev1connect.UnimplementedAgentServiceHandler
}

func (fakeAgent) Status(context.Context, *connect.Request[varvev1.StatusRequest]) (*connect.Response[varvev1.StatusResponse], error) {
	return connect.NewResponse(&varvev1.StatusResponse{Node: "n1", Revision: 42}), nil
}

// Serves a fake agent for a program's tests, and calls it. Package api connects to a real agent.
func Example() {
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewAgentServiceHandler(fakeAgent{}))
	server := httptest.NewServer(mux)
	defer server.Close()

	client := varvev1connect.NewAgentServiceClient(server.Client(), server.URL)
	status, err := client.Status(context.Background(), connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(status.Msg.Node, "is at revision", status.Msg.Revision)

	// Output:
	// n1 is at revision 42
}
