package setting

import (
	"errors"
	"net/netip"
)

// prefixValue is a flag that takes a range of addresses, or nothing.
type prefixValue struct{ to *netip.Prefix }

func (v prefixValue) Type() string { return "string" }

func (v prefixValue) String() string {
	if v.to == nil || !v.to.IsValid() {
		return ""
	}
	return v.to.String()
}

func (v prefixValue) Set(s string) (err error) {
	*v.to = (netip.Prefix{})
	if s == "" {
		return nil
	}
	*v.to, err = netip.ParsePrefix(s)
	if err != nil {
		return errors.New("is no range; give one such as 10.244.0.0/24 or fd00:10:244::/64")
	}
	return nil
}
