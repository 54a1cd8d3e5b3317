package log

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/internal/testkit/testpage"
	"github.com/varve-net/varve/log/eventpb"
)

// The meaning of a kind is the comment of its message in the schema.
func TestReferenceOfEvents(t *testing.T) {
	t.Parallel()
	schema, err := os.ReadFile("eventpb/event.proto")
	if err != nil {
		t.Fatal(err)
	}
	comments := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)((?:^//.*\n)+)message (\w+) `).FindAllStringSubmatch(string(schema), -1) {
		comments[m[2]] = strings.ReplaceAll("\n"+m[1], "\n//", " ")
	}
	fields := new(eventpb.Event).ProtoReflect().Descriptor().Fields()
	table := testpage.Header("kind", "JSON field", "role", "meaning")
	for _, k := range kinds {
		field := fields.ByNumber(protoreflect.FieldNumber(k.kind))
		message, role := string(field.Message().Name()), strings.ToLower(strings.TrimPrefix(k.role.String(), "ROLE_"))
		if k.role == anyRole {
			role = "admin, node"
		}
		if comments[message] == "" {
			t.Errorf("event.proto: the message %s has no comment", message)
		}
		table += testpage.Row("`"+k.name+"`", "`"+field.JSONName()+"`", role, comments[message])
	}
	testpage.Check(t, "../docs/reference/events.md", table)
}
