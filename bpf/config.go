package bpf

import (
	"fmt"

	"github.com/varve-net/varve/bpf/abi"
)

// SetConfig writes the settings that all programs read. They apply at once, and to all
// endpoints. A new config map is zero and lets no packet pass, so call SetConfig before the
// first Attach. Lifetimes must be greater than 0.
func (o *Objects) SetConfig(c abi.Config) error {
	for _, t := range []struct {
		field   string
		seconds uint32
	}{
		{"TCPEstablishedSeconds", c.TCPEstablishedSeconds},
		{"TCPSynSeconds", c.TCPSynSeconds},
		{"TCPClosingSeconds", c.TCPClosingSeconds},
		{"OtherSeconds", c.OtherSeconds},
	} {
		if t.seconds == 0 {
			return fmt.Errorf("config: %s must be greater than 0 (see abi.DefaultConfig)", t.field)
		}
	}
	if err := o.Config.Put(uint32(0), &c); err != nil {
		return fmt.Errorf("map config: %w", err)
	}
	return nil
}

// GetConfig returns the settings from SetConfig, also those from an earlier process.
func (o *Objects) GetConfig() (abi.Config, error) {
	var c abi.Config
	if err := o.Config.Lookup(uint32(0), &c); err != nil {
		return c, fmt.Errorf("map config: %w", err)
	}
	return c, nil
}
