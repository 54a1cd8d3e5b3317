package cliapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
)

// harmless has the names of the commands that are really run. They act only through the agent, and that is a mock.
var harmless = []string{"list", "get", "status", "delete"}

// runLimit ends a command that hangs.
const runLimit = time.Minute

// ExitCodes returns the codes that the source of each command names, such as "exit varve policy verdict can be 1",
// and those of real runs, such as "exit varve endpoint get if the agent says not_found".
func (p *Program) ExitCodes(ctx context.Context) (fact.Set, error) {
	facts := fact.Set{}
	named := p.code.Search(isExitError)
	for _, c := range p.commands {
		if c.code.Node == nil {
			continue
		}
		named.From(c.code, func(v flow.Value) {
			fields, _ := v.Fields()
			code, ok := fields["Code"]
			if !ok {
				code, ok = fields["code"]
			}
			if ok && code.Constant() != nil {
				for _, path := range p.names(c) {
					facts[fmt.Sprintf("exit %s can be %s", path, code.Constant())] = ""
				}
			}
		})
	}
	var errs []error
	for _, s := range p.scenarios() {
		code, out, err := p.run(ctx, s)
		errs = append(errs, err)
		// The real output also shows what the options of the encoder do to names and to empty fields.
		var document map[string]any
		if code == 0 {
			_ = json.Unmarshal(out, &document) // other output has no keys
		}
		for _, path := range p.names(s.command) {
			facts["exit "+path+" "+s.name] = fmt.Sprint(code)
			for key := range document {
				facts["output "+path+" "+s.name+" ."+key] = ""
			}
		}
	}
	return facts, errors.Join(errs...)
}

// isExitError reports whether v is a literal of exit.Error, which older releases call exitError.
func isExitError(v flow.Value) bool {
	return isLiteral(v, "/cmd/varve/internal/exit", "Error") || isLiteral(v, "/cmd/varve/cli", "exitError")
}

// scenario is one run of a command.
type scenario struct {
	command *command
	name    string
	args    []string
	// agent answers the calls. If it is nil, nothing listens on the socket.
	agent http.HandlerFunc
}

func (p *Program) scenarios() []scenario {
	top := p.commands[0]
	list := []scenario{
		{command: top, name: "without a command"},
		{command: top, name: "with an unknown command", args: []string{"no-such-command"}},
		{command: top, name: "with an unknown flag", args: []string{"--no-such-flag"}},
		{command: top, name: "with --help", args: []string{"--help"}},
	}
	for _, c := range p.commands {
		if len(c.Counts) == 0 || len(c.Commands) > 0 ||
			!slices.ContainsFunc(c.Names, func(n string) bool { return slices.Contains(harmless, n) }) {
			continue
		}
		args := strings.Fields(c.paths[0])[1:]
		count, name := c.Counts[0], "a"
		if args[0] == "policy" {
			name = "cnp/default/a" // a short name would be looked up first
		}
		if slices.Contains(c.Names, "delete") {
			count = max(count, 1) // it needs a name, unless a flag selects something
		}
		args = append(args, slices.Repeat([]string{name}, count)...)
		if c.printsJSON() {
			args = append(args, "--output", "json")
		}
		list = append(list, scenario{c, "without an agent", args, nil}, scenario{c, "if the answer is empty", args, answerEmpty})
		for code := connect.CodeCanceled; code <= connect.CodeUnauthenticated; code++ {
			// One function turns errors into exit codes, so one command shows them all.
			if code == connect.CodeNotFound || slices.Contains(c.paths, "varve status") {
				list = append(list, scenario{c, "if the agent says " + code.String(), args, answerError(code)})
			}
		}
	}
	return list
}

func answerEmpty(w http.ResponseWriter, r *http.Request) {
	connect.NewUnaryHandler(r.URL.Path, func(context.Context, *connect.Request[emptypb.Empty]) (*connect.Response[emptypb.Empty], error) {
		return connect.NewResponse(new(emptypb.Empty)), nil
	}).ServeHTTP(w, r)
}

func answerError(code connect.Code) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = connect.NewErrorWriter().Write(w, r, connect.NewError(code, errors.New("mock"))) // fails only if the client has gone
	}
}

// run returns the exit code and the standard output of a scenario.
func (p *Program) run(ctx context.Context, s scenario) (int, []byte, error) {
	socket := filepath.Join(p.dir, "mock.sock")
	if s.agent != nil {
		listener, err := net.Listen("unix", socket)
		if err != nil {
			return 0, nil, err
		}
		defer listener.Close() // removes the socket, even if Serve has not begun
		server := &http.Server{Handler: s.agent, Protocols: new(http.Protocols)}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetUnencryptedHTTP2(true)
		defer server.Close()
		go func() { _ = server.Serve(listener) }() // ends with Close
	}
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	// With the flag, a varve that has lost the variable still stays away from a real agent.
	cmd := p.command(ctx, []string{"VARVE_SOCKET=" + socket}, append([]string{"--socket", socket}, s.args...)...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || !exit.Exited()) {
		return 0, nil, fmt.Errorf("%s %s: %w", s.command.paths[0], s.name, errors.Join(err, ctx.Err()))
	}
	return cmd.ProcessState.ExitCode(), out, nil
}
