package link

import (
	"encoding/json"
	"fmt"
)

// ParseRules decodes and checks rules in JSON.
func ParseRules(text []byte) (*Rules, error) {
	var r Rules
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("rules: %w: %w", ErrDamaged, err)
	}
	return &r, r.check()
}
