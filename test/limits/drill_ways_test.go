package limits

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// tryWays tries each interface with n items at a limit, and then with far more. A refusal must name the limit, and must leave the
// output of the command show as it is.
func (d drill) tryWays(name string, limit, above int, show string, ways func(n int) []way) {
	d.Helper()
	for _, w := range ways(limit) {
		d.wantAccepted(name+" at the limit, by "+w.name, w.step)
	}
	before := d.VarveLine(d.m, show)
	for _, w := range ways(above) {
		d.wantError(name+" far above, by "+w.name, fmt.Sprint(`\b`, limit, `\b`), w.step)
	}
	if d.VarveLine(d.m, show) != before {
		d.Errorf("%s far above have changed the output of varve %s", name, show)
	}
}

// appendWays returns all interfaces for a group of events.
func (d drill) appendWays(events ...object) []way {
	text, err := json.Marshal(events)
	d.Must(err)
	body, request := fmt.Appendf(nil, `{"events":%s}`, text), new(varvev1.AppendRequest)
	d.Must(pbjson.Unmarshal(body, request))
	return []way{
		{"an append in JSON", d.post("LogService/Append", "application/json", body)},
		{"varve log append", d.command("log append", d.File("events.json", string(text)))},
		{"a stream of appends", func(ctx context.Context) error {
			_, err := d.appendGroup(ctx, request)
			return err
		}},
	}
}

// appendGroup sends a group through AppendStream, and returns the result of its first event. An event that is neither applied
// nor a repeat is an error.
func (d drill) appendGroup(ctx context.Context, group *varvev1.AppendRequest) (*varvev1.AppendResult, error) {
	stream := d.m.Client.Log.AppendStream(ctx)
	defer stream.CloseResponse()
	sendErr := errors.Join(stream.Send(&varvev1.AppendStreamRequest{Groups: []*varvev1.AppendRequest{group}}), stream.CloseRequest())
	response, err := stream.Receive()
	if err != nil {
		return nil, errors.Join(err, sendErr)
	}
	answer := response.GetAnswers()[0]
	if answer.GetError() != nil {
		return nil, errors.New(answer.GetError().GetMessage())
	}
	for _, r := range answer.GetResults() {
		if r.GetOutcome() != varvev1.Outcome_OUTCOME_APPLIED && r.GetOutcome() != varvev1.Outcome_OUTCOME_REPEAT {
			return nil, fmt.Errorf("%s: %s", r.GetOutcome(), r.GetReason())
		}
	}
	return answer.GetResults()[0], nil
}

// numberedTexts returns n texts. format gets the item's number, from 0.
func numberedTexts(n int, format string) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return all
}

// listFlags returns flags that give all values. Linux limits the size of one argument.
func listFlags(flag string, values []string) (flags []string) {
	for some := range slices.Chunk(values, 256) {
		flags = append(flags, flag+"="+strings.Join(some, ","))
	}
	return flags
}

// appendMany returns a step that appends n events, in groups.
func (d drill) appendMany(n int, event func(i int) *eventpb.Event) func(context.Context) error {
	return func(ctx context.Context) error {
		for i := 0; i < n; {
			group := new(varvev1.AppendRequest)
			for ; i < n && len(group.Events) < 4096; i++ {
				group.Events = append(group.Events, event(i))
			}
			if _, err := d.appendGroup(ctx, group); err != nil {
				return err
			}
		}
		return nil
	}
}

// outputAsError runs a program. If it fails, the error has only its output.
func outputAsError(program *exec.Cmd) error {
	out, err := program.CombinedOutput()
	if err != nil {
		return errors.New(string(out))
	}
	return nil
}
