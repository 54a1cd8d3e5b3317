package fsm

import (
	"fmt"
	"regexp"
)

// This file checks the names of the sets that `varve apply` puts objects into, and the commits that it records.
// The package is pure. A replay uses it, so its rules never change.

// MaxSets is in how many sets one object may be.
const MaxSets = 64

// DefaultSet is the set of an admin's apply that names none.
const DefaultSet = "default"

const maxLength = 128

var (
	otherCharacter = regexp.MustCompile(`[^A-Za-z0-9._@/-]`)
	name           = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@/-]{0,127}$`)
	commit         = regexp.MustCompile(`^([0-9a-f]{7,64})?$`)
)

// CheckSetName returns an error unless a text is the name of a set.
func CheckSetName(text string) error {
	if !name.MatchString(text) {
		return fmt.Errorf("%.140q is no name of a set; use up to 128 letters, digits and . _ @ / -, and begin with a letter or digit", text)
	}
	return nil
}

// SetNameFrom makes the name of a set from a text that begins with a letter.
func SetNameFrom(text string) string {
	text = otherCharacter.ReplaceAllString(text, "-")
	return text[:min(len(text), maxLength)]
}

// CheckAll checks the sets of one object.
func CheckAll(sets []string) error {
	if len(sets) > MaxSets {
		return fmt.Errorf("it would be in over %d sets; apply it with --take-over, or remove it from this folder", MaxSets)
	}
	for i, set := range sets {
		if i > 0 && sets[i-1] >= set {
			return fmt.Errorf("%.140q is out of order, or given twice", set)
		}
		if err := CheckSetName(set); err != nil {
			return err
		}
	}
	return nil
}

// CheckCommit returns an error unless a text is empty, or the id of a commit.
func CheckCommit(text string) error {
	if !commit.MatchString(text) {
		return fmt.Errorf("%.80q is no id of a commit; give 7 to 64 hexadecimal digits in lower case, as `git rev-parse HEAD` prints them", text)
	}
	return nil
}
