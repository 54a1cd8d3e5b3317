package policies

import (
	"maps"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testec2"
	"github.com/varve-net/varve/policy"
)

func TestAWS(t *testing.T) {
	e := new(testec2.Server)
	e.Set(
		testec2.Machine{ID: "i-1", Name: "web", Subnet: "subnet-1", Private: "10.0.0.1", Public: "198.51.100.1", Groups: []string{"sg-1"}},
		testec2.Machine{ID: "i-2", Name: "db", Subnet: "subnet-2", Private: "10.0.0.2", Groups: []string{"sg-1", "sg-2"}},
		testec2.Machine{ID: "i-3", Name: "web", Subnet: "subnet-1", Private: "10.0.0.3", Groups: []string{"sg-1"}},
		testec2.Machine{ID: "i-4", Name: "old", Subnet: "subnet-1", Private: "10.0.0.4", Groups: []string{"sg-3"}},
		testec2.Machine{ID: "i-5", Name: "web", Subnet: "subnet-2", Private: "10.0.0.5", Groups: []string{"sg-1"}},
		testec2.Machine{ID: "i-6", Name: "desk", Subnet: "subnet-3", Private: "10.0.0.6"},
		testec2.Machine{ID: "i-7", Name: "far", Private: "10.0.0.7", Region: "us-east-1"},
		testec2.Machine{ID: "i-8", Name: `w*b?\`, Private: "10.0.0.8", Groups: []string{"sg-4"}},
		testec2.Machine{ID: "eni-1", Name: "ELB", Subnet: "subnet-3", Private: "10.0.1.1", Public: "198.51.100.2", Groups: []string{"sg-4"}},
		testec2.Machine{ID: "eni-2", Name: "RDS", Subnet: "subnet-2", Private: "10.0.1.2", Groups: []string{"sg-4"}},
	)
	server := httptest.NewServer(e)
	t.Cleanup(server.Close)
	for key, value := range testec2.Env(server.URL) {
		t.Setenv(key, value)
	}
	for _, c := range []struct {
		what   string
		group  policy.Group
		refuse []string
		want   string
		failed string
	}{
		{"pages", policy.Group{SecurityGroupIDs: []string{"sg-1"}}, nil, "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.5 198.51.100.1", ""},
		{"one of two groups", policy.Group{SecurityGroupIDs: []string{"sg-2", "sg-3"}}, nil, "10.0.0.2 10.0.0.4", ""},
		{"label and group", policy.Group{SecurityGroupIDs: []string{"sg-1"}, Labels: []policy.GroupLabel{{Key: "Name", Value: "db"}}}, nil, "10.0.0.2", ""},
		{"subnet by name", policy.Group{SubnetNames: []string{"front"}}, nil, "10.0.0.1 10.0.0.3 10.0.0.4 198.51.100.1", ""},
		{"network by name", policy.Group{VPCNames: []string{"office"}}, nil, "10.0.0.6", ""},
		{"network and subnet by name", policy.Group{VPCNames: []string{"shop"}, SubnetNames: []string{"back", "other"}}, nil, "10.0.0.2 10.0.0.5", ""},
		{"security group by name", policy.Group{SecurityGroupNames: []string{"name of sg-3"}}, nil, "10.0.0.4", ""},
		{"another region", policy.Group{Region: "us-east-1", Labels: []policy.GroupLabel{{Key: "Name", Value: "far"}}}, nil, "10.0.0.7", ""},
		{"pages of interfaces", policy.Group{SecurityGroupIDs: []string{"sg-4"}}, nil, "10.0.0.8 10.0.1.1 10.0.1.2 198.51.100.2", ""},
		{"interfaces of a subnet", policy.Group{SecurityGroupNames: []string{"name of sg-4"}, SubnetNames: []string{"back"}}, nil, "10.0.1.2", ""},
		{"no right to list interfaces", policy.Group{SecurityGroupIDs: []string{"sg-4"}}, []string{"", "UnauthorizedOperation"}, "10.0.0.8", ""},
		{"interfaces fail", policy.Group{SecurityGroupIDs: []string{"sg-4"}}, []string{"", "", "AuthFailure"}, "", "DescribeNetworkInterfaces"},
		{"no wildcards", policy.Group{SecurityGroupNames: []string{"*", "name of sg-?"}}, nil, "", ""},
		{"no wildcard in a subnet", policy.Group{SubnetNames: []string{"fr*"}}, nil, "", ""},
		{"special characters", policy.Group{Labels: []policy.GroupLabel{{Key: "Name", Value: `w*b?\`}}}, nil, "10.0.0.8", ""},
		{"a subnet that is not there", policy.Group{SubnetNames: []string{"cellar"}}, nil, "", ""},
		{"throttled on the second page", policy.Group{SecurityGroupIDs: []string{"sg-1"}}, []string{"", "RequestLimitExceeded", "RequestLimitExceeded"}, "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.5 198.51.100.1", ""},
		{"refused on the second page", policy.Group{SecurityGroupIDs: []string{"sg-1"}}, []string{"", "UnauthorizedOperation"}, "", "UnauthorizedOperation: Not now."},
	} {
		e.Refuse(c.refuse...)
		got, err := (&AWS{Every: time.Minute}).Machines(t.Context(), &c.group)
		if c.failed != "" {
			if err == nil || !strings.Contains(err.Error(), c.failed) {
				t.Errorf("%s: %v, want %s", c.what, err, c.failed)
			}
			continue
		}
		var addrs []string
		for _, a := range slices.SortedFunc(maps.Keys(got), netip.Addr.Compare) {
			addrs = append(addrs, a.String())
		}
		if text := strings.Join(addrs, " "); err != nil || text != c.want {
			t.Errorf("%s: %s, %v; want %s", c.what, text, err, c.want)
		}
		if m := got[netip.MustParseAddr("198.51.100.1")]; m != "" && m != "i-1 (web)" {
			t.Errorf("%s: the public address is of %q", c.what, m)
		}
	}
}
