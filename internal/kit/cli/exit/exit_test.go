package exit

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
)

func TestExplainPermission(t *testing.T) {
	message, code := Explain(t.Context(), connect.NewError(connect.CodeUnavailable, &api.DialError{Address: "/s", Err: fs.ErrPermission}))
	if code != Failure || !strings.Contains(message, "root") || !strings.Contains(message, "group varve") {
		t.Errorf("explain: %q, %d; want root or group varve", message, code)
	}
}

func TestExplainKeepsEveryCause(t *testing.T) {
	message, code := Explain(t.Context(), errors.Join(Nof("first"), connect.NewError(connect.CodeInternal, errors.New("second"))))
	if message != "first\nsecond" || code != Failure {
		t.Errorf("explain = %q, %d", message, code)
	}
}

func TestNoAdviceToStartAnAgentWithoutLinux(t *testing.T) {
	if got := explainDial(&api.DialError{Err: fs.ErrNotExist}, "darwin"); !strings.Contains(got, "give --server, --context or --log") {
		t.Error(got)
	}
}
