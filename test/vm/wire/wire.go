// Package wire defines the communication between a test machine and its host. The host puts a plan into the
// machine's initramfs. The machine sends the output of the tests over a serial line, with messages between
// it. Messages begin with a byte that does not occur in the output.
package wire

import (
	"encoding/json"
	"strings"
	"time"
)

// PlanFile is the file with the machine's Plan, as JSON.
const PlanFile = "/plan.json"

// Plan has the tasks of a machine.
type Plan struct {
	Timeout time.Duration // time limit for each job
	Jobs    []Job         // run one after the other
}

// Job runs the test binary of a package.
type Job struct {
	Package string   // its directory in the module
	Args    []string // further arguments for the binary
	Program bool     // the binary is no test, and gets only Args
}

// Port is the device of the serial line in the machine.
const Port = "/dev/ttyS1"

// Kind is the kind of a message.
type Kind string

// Kinds of messages.
const (
	Start Kind = "start" // the tests of Package begin
	End   Kind = "end"   // the tests have ended with exit code Code, after Took
	Done  Kind = "done"  // all jobs have ended, and the machine switches off
	Broke Kind = "broke" // the init program cannot continue; Text has the reason
)

// Message is a line that does not belong to the output of tests.
type Message struct {
	Kind    Kind
	Package string        `json:",omitempty"`
	Code    int           `json:",omitempty"`
	Took    time.Duration `json:",omitempty"`
	Text    string        `json:",omitempty"`
}

const mark = "\x01vm "

// Line returns the message as a line.
func (m Message) Line() string {
	b, err := json.Marshal(m)
	if err != nil {
		panic(err) // cannot fail, since there are only strings and numbers
	}
	return mark + string(b) + "\n"
}

// Parse parses a line. ok is false if it is no message.
func Parse(line string) (m Message, ok bool) {
	rest, ok := strings.CutPrefix(line, mark)
	if !ok || json.Unmarshal([]byte(rest), &m) != nil {
		return Message{}, false
	}
	return m, true
}
