package docs

import "testing"

var auditorSteps = map[string]func(*stage){"agent": func(s *stage) {
	s.start()
	s.run("varve namespace apply shop --labels team=sales")
}}

func TestTheAuditor(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	hold(t, "log/stream-protocol.md", s.play(read(t, "log/stream-protocol.md"), auditorSteps))
}
