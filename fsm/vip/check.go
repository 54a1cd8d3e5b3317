package vip

import (
	"cmp"
	"fmt"
	"regexp"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits of one object.
const (
	maxLabels       = 256
	maxRequirements = 64
	maxValues       = 1024
	maxBlocks       = 1024
	maxWanted       = 64
	maxInterfaces   = 64
	maxText         = 255
)

// Check returns a [FieldError] unless an object is valid by itself.
func Check(set *eventpb.EdgeSet) error {
	if err := policy.CheckName(set.GetRef().GetName()); err != nil {
		return Errorf("metadata.name", "%v", err)
	}
	if err := checkCount("metadata.labels", len(set.Labels), 0, maxLabels); err != nil {
		return err
	}
	if err := policy.CheckLabels(set.Labels); err != nil {
		return Errorf("metadata.labels", "%v", err)
	}
	// In the order of the kinds.
	specs := []bool{
		set.Pool != nil, set.L2Policy != nil, set.BgpCluster != nil,
		set.BgpPeerConfig != nil, set.BgpAdvertisements != nil, set.BgpOverride != nil,
	}
	for i, given := range specs {
		if given != (eventpb.EdgeKind(i+1) == set.Ref.Kind) {
			return Errorf("spec", "give the specification of the kind %v, and no other", set.Ref.Kind)
		}
	}
	switch set.Ref.Kind {
	case eventpb.EdgeKind_ADDRESS_POOL:
		_, err := Ranges(set.Pool)
		return cmp.Or(err, checkSelector("spec.serviceSelector", set.Pool.ServiceSelector))
	case eventpb.EdgeKind_L2_POLICY:
		return checkL2(set.L2Policy)
	case eventpb.EdgeKind_BGP_CLUSTER:
		return checkCluster(set.BgpCluster)
	case eventpb.EdgeKind_BGP_PEER_CONFIG:
		return checkPeerConfig(set.BgpPeerConfig)
	case eventpb.EdgeKind_BGP_ADVERTISEMENT:
		return checkAdvertisements(set.BgpAdvertisements)
	case eventpb.EdgeKind_BGP_OVERRIDE:
		return checkOverride(set.BgpOverride)
	default:
		return Errorf("kind", "%v is unknown", set.Ref.Kind)
	}
}

func checkL2(p *eventpb.L2Policy) error {
	return cmp.Or(
		checkSelector("spec.serviceSelector", p.ServiceSelector),
		checkSelector("spec.nodeSelector", p.NodeSelector),
		checkEach("spec.interfaces", p.Interfaces, 0, maxInterfaces, func(path, pattern string) error {
			if len(pattern) > maxText {
				return Errorf(path, "has %d bytes; at most %d are allowed", len(pattern), maxText)
			}
			if _, err := regexp.Compile(pattern); err != nil {
				return Errorf(path, "%q: want a regular expression such as ^eth[0-9]+$", pattern)
			}
			return nil
		}),
	)
}

func checkCount(path string, n, least, most int) error {
	if n < least || n > most {
		return Errorf(path, "has %d items; give %d to %d", n, least, most)
	}
	return nil
}

func checkNumber(path string, n, least, most uint32) error {
	if n < least || n > most {
		return Errorf(path, "%d: want %d to %d", n, least, most)
	}
	return nil
}

// checkEach checks the length of a list, and each item with its path.
func checkEach[T any](path string, items []T, least, most int, check func(path string, item T) error) error {
	err := checkCount(path, len(items), least, most)
	for i := 0; err == nil && i < len(items); i++ {
		err = check(fmt.Sprintf("%s[%d]", path, i), items[i])
	}
	return err
}
