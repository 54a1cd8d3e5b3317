package vip

import (
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestDenyListAdmitsExactlyTheOthers(t *testing.T) {
	t.Parallel()
	address := rapid.Custom(func(t *rapid.T) netip.Addr {
		size := rapid.SampledFrom([]int{4, 16}).Draw(t, "size")
		a, _ := netip.AddrFromSlice(rapid.SliceOfN(rapid.SampledFrom([]byte{0, 1, 128, 254}), size, size).Draw(t, "bytes"))
		return a
	})
	rapid.Check(t, func(t *rapid.T) {
		addrs := rapid.SliceOfN(address, 6, 6).Draw(t, "addresses")
		var denied []netip.Prefix
		for _, a := range addrs[:3] {
			denied = append(denied, netip.PrefixFrom(a, rapid.IntRange(0, a.BitLen()).Draw(t, "bits")).Masked())
		}
		admitted := Limits{Deny: true}.Admitted(denied)
		for _, a := range addrs {
			has := func(p netip.Prefix) bool { return p.Contains(a) }
			if slices.ContainsFunc(admitted, has) == slices.ContainsFunc(denied, has) {
				t.Fatalf("%s: denied are %v, admitted are %v", a, denied, admitted)
			}
		}
	})
}
