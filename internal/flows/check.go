package flows

import (
	"context"
	"fmt"
	"time"
)

// Check is the health check of the flow record.
func (s *Store) Check(context.Context) (string, error) {
	st := s.Stats()
	if st.Err != nil {
		return "", fmt.Errorf("flows are not recorded: %w", st.Err)
	}
	if st.FromNS == 0 {
		return "nothing recorded yet", nil
	}
	text := "recorded since " + time.Unix(0, st.FromNS).UTC().Format(time.RFC3339)
	if st.SummaryFromNS != 0 && st.SummaryFromNS < st.FromNS {
		text += "; summaries since " + time.Unix(0, st.SummaryFromNS).UTC().Format(time.RFC3339)
	}
	return text, nil
}
