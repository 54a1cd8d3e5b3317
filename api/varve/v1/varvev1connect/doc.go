// Package varvev1connect has the generated clients and handlers of the API. Package api connects to a real agent.
//
// This serves a fake agent for a program's tests, and makes its client:
//
//	mux.Handle(varvev1connect.NewAgentServiceHandler(fakeAgent{}))
//	server := httptest.NewServer(mux)
//	client := varvev1connect.NewAgentServiceClient(server.Client(), server.URL)
package varvev1connect
