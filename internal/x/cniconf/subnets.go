package cniconf

import (
	"encoding/json"
	"slices"
)

// Subnets returns the subnets from which the IPAM plugin host-local gives addresses, as they are written.
func (c Config) Subnets() (subnets []string) {
	type subnet struct{ Subnet string }
	var ipam struct {
		subnet
		Ranges [][]subnet
	}
	_ = json.Unmarshal(c.IPAM, &ipam) // other plugins have other fields
	for _, s := range append(slices.Concat(ipam.Ranges...), ipam.subnet) {
		if s.Subnet != "" {
			subnets = append(subnets, s.Subnet)
		}
	}
	for _, p := range c.Plugins {
		subnets = append(subnets, p.Subnets()...)
	}
	return subnets
}
