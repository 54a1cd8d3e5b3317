package apilevel

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
)

const readPath, writePath = "/varve.v1.PolicyService/List", "/varve.v1.PolicyService/Apply"

// agent answers the guard's own calls with some HTTP statuses, and notes the last part of each path.
type agent struct {
	probe, status int // 0: the connection fails
	other         int // 0: 200
	announces     bool
	calls         []string
}

func (a *agent) send(r *http.Request) (*http.Response, error) {
	a.calls = append(a.calls, r.Method[:1]+":"+r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:])
	code := max(a.other, http.StatusOK)
	switch r.URL.Path {
	case probePath:
		code = a.probe
	case statusPath:
		code = a.status
	}
	if code == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	var h http.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		bodies := map[int]string{
			http.StatusOK:         `{"version": "v0.1"}`,
			http.StatusBadRequest: `{"code": "failed_precondition", "message": "it waits"}`,
		}
		_, _ = io.WriteString(w, bodies[code]) // a recorder takes all
	})
	if a.announces {
		h = Announce(h)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

func (a *agent) guard() *Guard {
	return &Guard{Send: a.send, Reads: func(path string) bool { return path == readPath }}
}

// call returns the text of the error, or "" if the caller gets the response.
func call(t *testing.T, g *Guard, url, contentType string) string {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, url, nil)
	r.Header.Set("Content-Type", contentType)
	resp, err := g.Do(r)
	if err == nil {
		resp.Body.Close()
		return ""
	}
	if errors.As(err, new(*OldAgentError)) != (connect.CodeOf(err) == connect.CodeUnimplemented) {
		t.Errorf("%v: only an old agent may have the code unimplemented", err)
	}
	return err.Error()
}

func TestGuard(t *testing.T) {
	const unary, stream, old = "application/proto", "application/connect+proto", `the agent (version "v0.1") is older`
	today, last := agent{probe: 405, announces: true}, agent{probe: 405}
	older, waiting := agent{probe: 404, status: 200}, agent{probe: 503, status: 400, other: 400}
	for name, c := range map[string]struct {
		agent                          agent
		path, contentType, calls, want string
	}{
		"a read costs nothing":           {today, readPath, unary, "P:List", ""},
		"a change follows a probe":       {today, writePath, unary, "O:List P:Apply", ""},
		"a stream follows a probe":       {today, readPath, stream, "O:List P:List", ""},
		"the last release reads":         {last, readPath, unary, "P:List O:List", ""},
		"the last release changes":       {last, writePath, unary, "O:List P:Apply", ""},
		"an old answer is hidden":        {older, readPath, unary, "P:List O:List P:Status", old},
		"an old error is hidden":         {agent{probe: 404, status: 200, other: 404}, readPath, unary, "P:List O:List P:Status", old},
		"an old agent gets no change":    {older, writePath, unary, "O:List P:Status", old},
		"an old agent refuses the probe": {agent{probe: 403, status: 200}, writePath, unary, "O:List P:Status", old},
		"an old agent confirms nothing":  {older, confirmPath, unary, "O:List P:Status", old},
		"a waiting agent gets no change": {waiting, writePath, unary, "O:List P:Status", "failed_precondition: it waits"},
		"its refusal of a read passes":   {waiting, readPath, unary, "P:List O:List P:Status", ""},
		"it gets the confirmation":       {waiting, confirmPath, unary, "O:List P:Status P:ConfirmBackup", ""},
		"an unchecked answer is hidden":  {agent{probe: 503, status: 400}, readPath, unary, "P:List O:List P:Status", "it waits"},
		"the probe breaks":               {agent{}, writePath, unary, "O:List", "unexpected EOF"},
		"the probe fails":                {agent{probe: 502, status: 200}, writePath, unary, "O:List P:Status", "does not tell its release"},
		"the status breaks":              {agent{probe: 404}, writePath, unary, "O:List P:Status", "unexpected EOF"},
		"another kind of server":         {agent{probe: 404, status: 404}, writePath, unary, "O:List P:Status", "does not answer as an agent"},
	} {
		got := call(t, c.agent.guard(), "http://a"+c.path, c.contentType)
		calls := strings.Join(c.agent.calls, " ")
		if calls != c.calls || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: sent %q, and got %q; want %q and %q", name, calls, got, c.calls, c.want)
		}
	}
}

func TestACheckHoldsBrieflyAndForOneHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &agent{probe: 405, announces: true}
		g := a.guard()
		got := call(t, g, "http://a"+readPath, "application/json") + call(t, g, "http://a"+writePath, "application/json")
		if got != "" || len(a.calls) != 2 {
			t.Errorf("a read and a change: sent %q, and got %q", a.calls, got)
		}
		*a = agent{probe: 404, status: 200}
		if call(t, g, "http://b"+writePath, "application/json") == "" {
			t.Error("another host is not checked")
		}
		time.Sleep(acceptedFor)
		if call(t, g, "http://a"+writePath, "application/json") == "" {
			t.Error("an agent that was replaced is not checked again")
		}
	})
}
