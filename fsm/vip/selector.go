package vip

import (
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Labels that every service has for selectors.
const (
	labelNamespace = "io.kubernetes.service.namespace"
	labelName      = "io.kubernetes.service.name"
)

// Selects reports whether labels match a selector. A nil selector matches all; where an absent selector selects
// nothing, the caller must check for it.
func Selects(s *eventpb.Selector, labels map[string]string) bool {
	return selects(s, func(key string) (string, bool) { v, ok := labels[key]; return v, ok })
}

// SelectsService is [Selects] for a service's labels, its namespace and its name.
func SelectsService(s *eventpb.Selector, set *eventpb.ServiceSet) bool {
	return selects(s, func(key string) (string, bool) {
		switch key {
		case labelNamespace:
			return set.GetRef().GetNamespace(), true
		case labelName:
			return set.GetRef().GetName(), true
		}
		v, ok := set.Labels[key]
		return v, ok
	})
}

func selects(s *eventpb.Selector, label func(key string) (string, bool)) bool {
	for _, r := range s.GetRequirements() {
		value, has := label(r.Key)
		if len(r.Values) > 0 {
			has = has && slices.Contains(r.Values, value)
		}
		if has != (r.Operator == eventpb.Requirement_IN || r.Operator == eventpb.Requirement_EXISTS) {
			return false
		}
	}
	return true
}

func checkSelector(path string, s *eventpb.Selector) error {
	if err := checkCount(path, len(s.GetRequirements()), 0, maxRequirements); err != nil {
		return err
	}
	for _, r := range s.GetRequirements() {
		least, most := 1, maxValues
		switch r.Operator {
		case eventpb.Requirement_IN, eventpb.Requirement_NOT_IN:
		case eventpb.Requirement_EXISTS, eventpb.Requirement_DOES_NOT_EXIST:
			least, most = 0, 0
		default:
			return Errorf(path, "key %.80q: want the operator In, NotIn, Exists or DoesNotExist", r.Key)
		}
		if n := len(r.Values); n < least || n > most {
			return Errorf(path, "key %.80q has %d values; In and NotIn take 1 to %d, Exists and DoesNotExist none", r.Key, n, maxValues)
		}
		for _, v := range append([]string{""}, r.Values...) {
			if err := policy.CheckLabels(map[string]string{r.Key: v}); err != nil {
				return Errorf(path, "%v", err)
			}
		}
	}
	return nil
}
