// Package testec2 is a test server with the calls of EC2's API that varve uses.
package testec2

import (
	"cmp"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Machine is an instance of EC2, or only a network interface if its ID begins with "eni-". If Region is empty, it is the region in Env.
type Machine struct {
	ID, Name, Subnet, Private, Public, Region string
	Groups                                    []string // ids of security groups, whose names are "name of ID"
}

// Server answers with its instances, two on each page.
type Server struct {
	mu       sync.Mutex
	machines []Machine
	refuse   []string
	down     string
	denied   string
}

// region is the region in Env.
const region = "eu-central-1"

// subnets are the existing subnets by id, and vpcs the names of the VPCs.
var (
	subnets = map[string]struct{ name, vpc string }{"subnet-1": {"front", "vpc-1"}, "subnet-2": {"back", "vpc-1"}, "subnet-3": {"other", "vpc-2"}}
	vpcs    = map[string]string{"vpc-1": "shop", "vpc-2": "office"}
)

// status has the HTTP status for each error code.
var status = map[string]int{"AuthFailure": http.StatusUnauthorized, "UnauthorizedOperation": http.StatusForbidden, "RequestLimitExceeded": http.StatusServiceUnavailable}

// Env returns environment variables with which the AWS SDK uses only the server at this URL.
func Env(url string) map[string]string {
	return map[string]string{
		"AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": region, "AWS_ENDPOINT_URL": url,
		"AWS_CONFIG_FILE": "/dev/null", "AWS_SHARED_CREDENTIALS_FILE": "/dev/null", "AWS_EC2_METADATA_DISABLED": "true", "AWS_PROFILE": "", "AWS_ENDPOINT_URL_EC2": "",
		"AWS_CA_BUNDLE": "",
	}
}

// Set replaces the instances.
func (s *Server) Set(machines ...Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.machines = machines
}

// Refuse makes the next requests fail with these error codes. "" means that the request succeeds.
func (s *Server) Refuse(codes ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuse = codes
}

// Fail makes all requests fail with an error code, until it is called with "".
func (s *Server) Fail(code string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = code
}

// Deny takes away the right to one action, until it is called with "".
func (s *Server) Deny(action string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.denied = action
}

// matches reports whether one of the values of a filter matches a text. As in EC2, * and ? are wildcards, and a
// backslash escapes.
func matches(values []string, text string) bool {
	return slices.ContainsFunc(values, func(v string) bool {
		ok, err := path.Match(strings.ReplaceAll(v, "[", `\[`), text)
		return ok && err == nil
	})
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	refuse := func(code string) {
		w.WriteHeader(cmp.Or(status[code], http.StatusBadRequest))
		fmt.Fprintf(w, `<?xml version="1.0" encoding="UTF-8"?><Response><Errors><Error><Code>%s</Code><Message>Not now.</Message></Error></Errors><RequestID>1</RequestID></Response>`, code)
	}
	// AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20261224/eu-central-1/ec2/aws4_request, SignedHeaders=...
	scope := strings.Split(r.Header.Get("Authorization"), "/")
	if len(scope) < 5 || scope[0] != "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE" || scope[3] != "ec2" {
		refuse("AuthFailure")
		return
	}
	code := s.down
	if len(s.refuse) > 0 {
		code, s.refuse = cmp.Or(code, s.refuse[0]), s.refuse[1:]
	}
	if r.FormValue("Action") == s.denied {
		code = "UnauthorizedOperation"
	}
	if code != "" {
		refuse(code)
		return
	}
	filters := map[string][]string{}
	for n := 1; r.FormValue(fmt.Sprintf("Filter.%d.Name", n)) != ""; n++ {
		for v := 1; r.FormValue(fmt.Sprintf("Filter.%d.Value.%d", n, v)) != ""; v++ {
			name := r.FormValue(fmt.Sprintf("Filter.%d.Name", n))
			filters[name] = append(filters[name], r.FormValue(fmt.Sprintf("Filter.%d.Value.%d", n, v)))
		}
	}
	switch r.FormValue("Action") {
	case "DescribeSubnets":
		fmt.Fprint(w, `<DescribeSubnetsResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><subnetSet>`)
		for id, s := range subnets {
			if matches(filters["tag:Name"], s.name) {
				fmt.Fprintf(w, "<item><subnetId>%s</subnetId><vpcId>%s</vpcId></item>", id, s.vpc)
			}
		}
		fmt.Fprint(w, "</subnetSet></DescribeSubnetsResponse>")
	case "DescribeVpcs":
		fmt.Fprint(w, `<DescribeVpcsResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><vpcSet>`)
		for id, name := range vpcs {
			if matches(filters["tag:Name"], name) {
				fmt.Fprintf(w, "<item><vpcId>%s</vpcId></item>", id)
			}
		}
		fmt.Fprint(w, "</vpcSet></DescribeVpcsResponse>")
	case "DescribeInstances":
		s.describe(w, scope[2], filters, r.FormValue("NextToken"))
	case "DescribeNetworkInterfaces":
		s.describeInterfaces(w, scope[2], filters, r.FormValue("NextToken"))
	default:
		refuse("InvalidAction")
	}
}

// find returns the machines of a region that match all filters. The names of the filters for security groups begin
// with prefix.
func (s *Server) find(of, prefix string, filters map[string][]string) (found []Machine) {
	for _, m := range s.machines {
		has := map[string][]string{prefix + "group-id": m.Groups, "tag:Name": {m.Name}, "subnet-id": {m.Subnet}, "vpc-id": {subnets[m.Subnet].vpc}}
		for _, id := range m.Groups {
			has[prefix+"group-name"] = append(has[prefix+"group-name"], "name of "+id)
		}
		fits := cmp.Or(m.Region, region) == of
		for name, values := range filters {
			fits = fits && slices.ContainsFunc(has[name], func(text string) bool { return matches(values, text) })
		}
		if fits {
			found = append(found, m)
		}
	}
	return found
}

// describeInterfaces answers with the interfaces of two machines.
func (s *Server) describeInterfaces(w http.ResponseWriter, of string, filters map[string][]string, token string) {
	found := s.find(of, "", filters)
	at, _ := strconv.Atoi(cmp.Or(token, "0"))
	fmt.Fprint(w, `<DescribeNetworkInterfacesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><networkInterfaceSet>`)
	for _, m := range found[min(at, len(found)):min(at+2, len(found))] {
		fmt.Fprintf(w, `<item><networkInterfaceId>eni-%s</networkInterfaceId><description>%s</description>
			<privateIpAddressesSet><item><privateIpAddress>%s</privateIpAddress><association><publicIp>%s</publicIp></association></item></privateIpAddressesSet>
			</item>`, strings.TrimPrefix(m.ID, "eni-"), m.Name, m.Private, m.Public)
	}
	fmt.Fprint(w, "</networkInterfaceSet>")
	if at+2 < len(found) {
		fmt.Fprintf(w, "<nextToken>%d</nextToken>", at+2)
	}
	fmt.Fprint(w, "</DescribeNetworkInterfacesResponse>")
}

// describe answers with two machines, each in its own reservation.
func (s *Server) describe(w http.ResponseWriter, of string, filters map[string][]string, token string) {
	found := slices.DeleteFunc(s.find(of, "instance.", filters), func(m Machine) bool { return strings.HasPrefix(m.ID, "eni-") })
	at, _ := strconv.Atoi(cmp.Or(token, "0"))
	fmt.Fprint(w, `<DescribeInstancesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><reservationSet>`)
	for _, m := range found[min(at, len(found)):min(at+2, len(found))] {
		fmt.Fprintf(w, `<item><instancesSet><item><instanceId>%s</instanceId><privateIpAddress>%s</privateIpAddress><tagSet><item><key>Name</key><value>%s</value></item></tagSet>
			<networkInterfaceSet><item><privateIpAddressesSet><item><privateIpAddress>%s</privateIpAddress><association><publicIp>%s</publicIp></association></item></privateIpAddressesSet></item></networkInterfaceSet>
			</item></instancesSet></item>`, m.ID, m.Private, m.Name, m.Private, m.Public)
	}
	fmt.Fprint(w, "</reservationSet>")
	if at+2 < len(found) {
		fmt.Fprintf(w, "<nextToken>%d</nextToken>", at+2)
	}
	fmt.Fprint(w, "</DescribeInstancesResponse>")
}
