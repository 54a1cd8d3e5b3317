package policy

import (
	"fmt"
	"strings"
	"testing"
)

func TestMasks(t *testing.T) {
	t.Parallel()
	rulePath := func(path string) string { return (&HTTPRule{Path: path}).Masked() }
	for _, tc := range []struct {
		mask     func(string) string
		in, want string
	}{
		{MaskPath, "/a/b=c/..;/d", "/a/b=c/..;/d"},
		{MaskPath, "/a;id=1;x=2/b&key=3#part", "/a;id=***;x=***/b&key=***#***"},
		{MaskHost, "[::1]:80", "[::1]:80"},
		{MaskHost, "ann:pass@word@api/x?y", "***@api/***"},
		{MaskProblem, `a line that is no field: "a \" b"`, "a line that is no field"},
		{MaskProblem, `the method "cut off\`, "the method"},
		{rulePath, `/search(\?.*)?`, `/search(\?.*)?`},
		{rulePath, `/a\?key=x\.y&page=[0-9]+&z=1.*`, `/a\?key=***&page=[0-9]+&z=***.*`},
		{rulePath, `/a.*key\=x\+y/z==;id=1.2[a=0-9]`, `/a.*key\=***;id=***[a=0-9]`},
	} {
		if got := tc.mask(tc.in); got != tc.want {
			t.Errorf("%s becomes %s, want %s", tc.in, got, tc.want)
		}
	}
}

func TestAPolicyNamesOnlySecretsOfItsNamespace(t *testing.T) {
	t.Parallel()
	parse := func(kind, secret string) ([]*Policy, error) {
		policies, _, err := Parse("test", fmt.Appendf(nil, `{apiVersion: cilium.io/v2, kind: %s, metadata: {name: a, namespace: shop}, spec: {
 endpointSelector: {}, egress: [{toPorts: [{ports: [{port: "80", protocol: TCP}],
 rules: {http: [{headerMatches: [{name: X-Key, mismatch: ADD, secret: {%s}}]}]}}]}]}}`, kind, secret), Options{})
		return policies, err
	}
	if _, err := parse("CiliumNetworkPolicy", "name: key, namespace: bank"); !strings.Contains(fmt.Sprint(err), "its own namespace") {
		t.Errorf("a Secret of another namespace: %v", err)
	}
	if _, err := parse("CiliumClusterwideNetworkPolicy", "name: key, namespace: bank"); err != nil {
		t.Error(err)
	}
	policies, err := parse("CiliumNetworkPolicy", "name: key")
	if err != nil {
		t.Fatal(err)
	}
	header := policies[0].Set.Specs[0].Egress[0].Ports[0].Http.Rules[0].Headers[0]
	if header.Secret != "shop/key" {
		t.Errorf("the secret is %q", header.Secret)
	}
	for _, secret := range []string{"bank/key", "shop/../bank/key"} {
		header.Secret = secret
		if _, err := Compile(policies[0].Set); err == nil {
			t.Errorf("an event may name %s", secret)
		}
	}
}
