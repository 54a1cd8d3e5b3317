package convert

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/yamltext"
	"github.com/varve-net/varve/verdict"
)

// markRequestRules marks the rules that open a port, but not for the request or the name in the question.
func (s *sources) markRequestRules(view fsm.View, a *verdict.Answer, side *verdict.Side) {
	what := "the name " + a.DNSName
	if a.Request != nil {
		what = a.Request.Method + " " + a.Request.Path
	} else if a.ServerName != "" {
		what = "the server name " + a.ServerName
	}
	m := Mark{Text: fmt.Sprintf("This opens the port, but does not allow %s.", what)}
	for _, r := range side.Rules {
		source := s.get(view, r.Policy)
		if source == nil || r.Implicit != "" {
			continue
		}
		rule := append(specPath(view, r.Policy, r.Spec), r.Section.String(), strconv.Itoa(r.Index))
		if !source.markPortRules(rule, a.Port, m) {
			source.mark(rule, m)
		}
	}
}

// markPortRules marks the fields "rules" and "serverNames" in those toPorts of a rule that name a port. It reports
// whether there were some.
func (s *Source) markPortRules(rule []string, port uint16, m Mark) bool {
	before, lines := len(s.Marks), strings.Split(s.YAML, "\n")
	notDigit := func(r rune) bool { return r < '0' || r > '9' }
	for i := 0; ; i++ {
		field := func(name string) []string {
			return append(rule[:len(rule):len(rule)], "toPorts", strconv.Itoa(i), name)
		}
		first, last := yamltext.Lines([]byte(s.YAML), field("ports")...)
		if first == 0 {
			return len(s.Marks) > before
		}
		for number := range strings.FieldsFuncSeq(strings.Join(lines[first-1:last], " "), notDigit) {
			if number == strconv.Itoa(int(port)) {
				s.mark(field("rules"), m)
				s.mark(field("serverNames"), m)
				break
			}
		}
	}
}
