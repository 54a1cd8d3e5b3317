package trial

import "slices"

// Fewest returns a part of some changes for which helps is true, and which needs each of its changes. helps must be true
// for all of them. The newest change must come first. If several parts would do, Fewest prefers newer changes.
func Fewest(all []*Change, helps func([]*Change) bool) []*Change {
	var leaveOut func(some []*Change)
	leaveOut = func(some []*Change) {
		rest := slices.DeleteFunc(slices.Clone(all), func(c *Change) bool { return slices.Contains(some, c) })
		if len(rest) > 0 && helps(rest) {
			all = rest
		} else if half := len(some) / 2; half > 0 {
			leaveOut(some[half:])
			leaveOut(some[:half])
		}
	}
	// A change may be needed only while another one is undone, such as the repair of an earlier mistake.
	for before := 0; len(all) != before; {
		before = len(all)
		leaveOut(all)
	}
	return all
}

// WithLater returns some changes, and the later ones of the same objects, without which the log refuses a revert. All
// lists have the newest change first.
func WithLater(some, all []*Change) (out []*Change) {
	streams := map[string]bool{}
	for _, c := range slices.Backward(all) {
		needed := slices.Contains(some, c)
		for _, x := range c.Objects {
			needed = needed || streams[x.Object().Stream]
		}
		if !needed {
			continue
		}
		out = append(out, c)
		for _, x := range c.Objects {
			streams[x.Object().Stream] = true
		}
	}
	slices.Reverse(out)
	return out
}
