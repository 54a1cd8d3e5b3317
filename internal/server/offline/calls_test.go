package offline_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"
)

// Every call of the API, and of Hubble's, gets an answer or a reason.
func TestNoCallIsUnimplemented(t *testing.T) {
	t.Parallel()
	dir, _ := directory(t)
	proxy := httptest.NewUnstartedServer(serve(t, dir).Proxy())
	proxy.EnableHTTP2 = true
	proxy.StartTLS()
	defer proxy.Close()
	calls := 0
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !strings.HasPrefix(file.Path(), "api/varve/") && !strings.HasPrefix(file.Path(), "api/hubble/") {
			continue
		}
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				calls++
				method := service.Methods().Get(j)
				err := callEmpty(t.Context(), proxy.Client(), fmt.Sprintf("%s/%s/%s", proxy.URL, service.FullName(), method.Name()), method)
				switch connect.CodeOf(err) {
				case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeNotFound, connect.CodePermissionDenied:
					if connect.IsWireError(err) && !strings.Contains(err.Error(), "this node has no") {
						continue
					}
				}
				if err != nil {
					t.Errorf("%s: %v", method.FullName(), err)
				}
			}
		}
	}
	if calls < 90 {
		t.Errorf("only %d calls are known", calls)
	}
}

// callEmpty sends an empty request, and returns the error of the call.
func callEmpty(ctx context.Context, client *http.Client, url string, method protoreflect.MethodDescriptor) error {
	c := connect.NewClient[emptypb.Empty, emptypb.Empty](client, url)
	if !method.IsStreamingClient() && !method.IsStreamingServer() {
		_, err := c.CallUnary(ctx, connect.NewRequest(new(emptypb.Empty)))
		return err
	}
	stream, err := c.CallServerStream(ctx, connect.NewRequest(new(emptypb.Empty)))
	if err != nil {
		return err
	}
	defer stream.Close()
	for stream.Receive() {
	}
	return stream.Err()
}
