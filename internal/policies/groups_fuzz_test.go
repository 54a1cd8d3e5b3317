package policies

import (
	"encoding/xml"
	"errors"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/policy"
)

// A file of groups gives only addresses that a machine can have, and always the same machine for each.
func FuzzFile(f *testing.F) {
	f.Add([]byte("db:\n  one: [192.0.2.10, \"2001:db8::10\"]\n  two: [\"::ffff:192.0.2.10\", 127.0.0.1]\n"))
	f.Add([]byte(`{"db": {"one": ["2001:db8::1%eth0"]}}`))
	file := GroupFile{Path: filepath.Join(f.TempDir(), "groups.yaml")}
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := os.WriteFile(file.Path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		machines, err := file.Machines(t.Context(), &policy.Group{File: "db"})
		if err != nil && !strings.Contains(err.Error(), file.Path) {
			t.Errorf("the error names no file: %v", err)
		}
		for addr := range machines {
			if stored, _ := netip.AddrFromSlice(addr.AsSlice()); stored != addr || addr.Is4In6() || !addr.IsGlobalUnicast() {
				t.Errorf("the group has the address %v", addr)
			}
		}
		if again, _ := file.Machines(t.Context(), &policy.Group{File: "db"}); !maps.Equal(again, machines) {
			t.Errorf("%v, and then %v", machines, again)
		}
	})
}

// An answer of EC2 gives only addresses that a machine can have, whatever the order of its instances. As an error, it
// always has a code.
func FuzzEC2Answer(f *testing.F) {
	f.Add([]byte(`<DescribeInstancesResponse><reservationSet><item><instancesSet>
<item><instanceId>i-1</instanceId><privateIpAddress>10.0.0.5</privateIpAddress><ipAddress>127.0.0.1</ipAddress>
<tagSet><item><key>Name</key><value>db</value></item></tagSet></item>
<item><instanceId>i-2</instanceId><ipv6Address>::ffff:10.0.0.5</ipv6Address><networkInterfaceSet><item>
<privateIpAddressesSet><item><association><publicIp>192.0.2.7</publicIp></association></item></privateIpAddressesSet>
<ipv6AddressesSet><item><ipv6Address>2001:db8::7%eth0</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item>
</instancesSet></item></reservationSet><nextToken>more</nextToken></DescribeInstancesResponse>`))
	f.Add([]byte(`<Response><Errors><Error><Code>RequestLimitExceeded</Code><Message>Slow down.</Message></Error></Errors></Response>`))
	f.Add([]byte(`<html><body>Bad Gateway</body></html>`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var failed *answerError
		err := parseError(http.StatusBadGateway, text)
		if !errors.As(err, &failed) || failed.ErrorCode() == "" || failed.status != http.StatusBadGateway {
			t.Errorf("the error is %#v", err)
		}
		var p page
		if xml.Unmarshal(text, &p) != nil {
			return
		}
		machines, reversed := map[netip.Addr]string{}, map[netip.Addr]string{}
		for _, i := range p.Instances {
			i.addresses(machines)
		}
		for _, i := range slices.Backward(p.Instances) {
			i.addresses(reversed)
		}
		if !maps.Equal(machines, reversed) {
			t.Errorf("%v, and in reverse order %v", machines, reversed)
		}
		for addr := range machines {
			if addr.Zone() != "" || addr.Is4In6() || !addr.IsGlobalUnicast() {
				t.Errorf("the group has the address %v", addr)
			}
		}
	})
}
