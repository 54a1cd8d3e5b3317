package policies

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/smithy-go"

	"github.com/varve-net/varve/internal/x/awsconfig"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

// AWS gets groups of instances and network interfaces from EC2. It finds credentials, region and endpoint like all programs with the
// AWS SDK: in the environment, in files, or from the machine's role.
type AWS struct {
	// Every is how often to ask again.
	Every time.Duration

	config  atomic.Pointer[awsconfig.Config] // nil until the configuration is loaded
	limited atomic.Pointer[error]            // see Limited
}

var _ GroupProvider = (*AWS)(nil)

// Interval implements Provider.
func (a *AWS) Interval() time.Duration { return a.Every }

// CredentialsErr returns an error while the files of the SDK are bad, so that older credentials are in use.
func (a *AWS) CredentialsErr() error {
	config := a.config.Load()
	if config == nil {
		return nil
	}
	return config.Err()
}

const (
	apiVersion = "2016-11-15"
	pageSize   = 1000 // EC2 allows no more
	// maxAnswer is the largest size of one page, in bytes. An instance takes about 10 KiB.
	maxAnswer = 64 << 20
)

// Machines implements Provider: the addresses of every interface of the instances, private and public. A security
// group also has the interfaces of other things, such as databases, unless [AWS.Limited] says otherwise.
func (a *AWS) Machines(ctx context.Context, g *policy.Group) (map[netip.Addr]string, error) {
	if a.config.Load() == nil {
		config, err := awsconfig.Load(ctx)
		if err != nil {
			return nil, err
		}
		a.config.Store(config)
	}
	sdk := &a.config.Load().SDK
	region := cmp.Or(g.Region, sdk.Region)
	if region == "" {
		return nil, errors.New("the AWS region is missing: add it to the group, or set AWS_REGION for the agent")
	}
	c := client{sdk, region}
	var filters []filter
	for _, l := range g.Labels {
		filters = append(filters, filter{"tag:" + l.Key, []string{l.Value}})
	}
	for _, part := range []struct {
		names       []string
		action, ids string
	}{{g.VPCNames, "DescribeVpcs", "vpc-id"}, {g.SubnetNames, "DescribeSubnets", "subnet-id"}} {
		if len(part.names) == 0 {
			continue
		}
		var ids []string
		err := c.pages(ctx, part.action, []filter{{"tag:Name", part.names}}, func(p *page) {
			for _, n := range append(p.VPCs, p.Subnets...) {
				ids = append(ids, cmp.Or(n.Subnet, n.VPC))
			}
		})
		if err != nil || len(ids) == 0 {
			return nil, err
		}
		filters = append(filters, filter{part.ids, ids})
	}
	out := map[netip.Addr]string{}
	inGroups := []filter{{"instance.group-id", g.SecurityGroupIDs}, {"instance.group-name", g.SecurityGroupNames}}
	err := c.pages(ctx, "DescribeInstances", slices.Concat(filters, inGroups), func(p *page) {
		for _, i := range p.Instances {
			i.addresses(out)
		}
	})
	if err == nil {
		err = a.addInterfaces(ctx, c, g, filters, out)
	}
	return out, err
}

// filter is a filter of EC2. It matches instances that have one of the values, or all instances if there are
// no values.
type filter struct {
	name   string
	values []string
}

// literal escapes the wildcards in a value of a filter.
var literal = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`)

// page has the needed fields of an answer to any of the calls.
type page struct {
	Instances  []instance         `xml:"reservationSet>item>instancesSet>item"`
	Interfaces []networkInterface `xml:"networkInterfaceSet>item"`
	VPCs       []network          `xml:"vpcSet>item"`
	Subnets    []network          `xml:"subnetSet>item"`
	Next       string             `xml:"nextToken"`
}

// network is a VPC or a subnet. A subnet also names its VPC.
type network struct {
	VPC    string `xml:"vpcId"`
	Subnet string `xml:"subnetId"`
}

type instance struct {
	ID      string `xml:"instanceId"`
	Private string `xml:"privateIpAddress"`
	Public  string `xml:"ipAddress"`
	IPv6    string `xml:"ipv6Address"`
	Tags    []struct {
		Key   string `xml:"key"`
		Value string `xml:"value"`
	} `xml:"tagSet>item"`
	Interfaces []networkInterface `xml:"networkInterfaceSet>item"`
}

func (i *instance) addresses(out map[netip.Addr]string) {
	machine := i.ID
	for _, t := range i.Tags {
		if t.Key == "Name" && t.Value != "" {
			machine += " (" + t.Value + ")"
		}
	}
	all := []string{i.Private, i.Public, i.IPv6}
	for _, n := range i.Interfaces {
		all = append(all, n.addresses()...)
	}
	for _, text := range all {
		if a, err := netip.ParseAddr(text); err == nil { // most instances do not have all kinds of addresses
			put(out, a, machine)
		}
	}
}

// client calls EC2 in one region, with EC2's query protocol. The SDK's client for EC2 is large, since it has
// 700 calls, and varve needs only four: see ADR 34.
type client struct {
	*aws.Config
	region string
}

// pages calls each for all pages of an answer. After an error, pages may be missing.
func (c client) pages(ctx context.Context, action string, filters []filter, each func(*page)) error {
	form := url.Values{"Action": {action}, "Version": {apiVersion}, "MaxResults": {strconv.Itoa(pageSize)}}
	n := 0
	for _, f := range filters {
		if len(f.values) == 0 {
			continue
		}
		n++
		form.Set(fmt.Sprintf("Filter.%d.Name", n), f.name)
		for i, v := range f.values {
			form.Set(fmt.Sprintf("Filter.%d.Value.%d", n, i+1), literal.Replace(v))
		}
	}
	for {
		p, err := c.sendWithRetry(ctx, form)
		if err != nil {
			return fmt.Errorf("%s in %s: %w", action, c.region, err)
		}
		each(p)
		if p.Next == "" {
			return nil
		}
		form.Set("NextToken", p.Next)
	}
}

// sendWithRetry sends one request. It retries in the same cases as the SDK: if EC2 limits the rate, is overloaded, or
// cannot be reached.
func (c client) sendWithRetry(ctx context.Context, form url.Values) (*page, error) {
	again := retry.NewStandard(func(o *retry.StandardOptions) { o.MaxAttempts = 6 })
	for attempt := 1; ; attempt++ {
		p, err := c.send(ctx, form)
		if err == nil || ctx.Err() != nil || attempt == again.MaxAttempts() || !again.IsErrorRetryable(err) {
			return p, err
		}
		pause, delayErr := again.RetryDelay(attempt, err)
		if delayErr != nil {
			return nil, err
		}
		if !timing.Sleep(ctx, pause) {
			return nil, err
		}
	}
}

func (c client) send(ctx context.Context, form url.Values) (*page, error) {
	body := form.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoint(), strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
	credentials, err := c.Credentials.Retrieve(ctx)
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	sum := sha256.Sum256([]byte(body))
	if err := v4.NewSigner().SignHTTP(ctx, credentials, req, hex.EncodeToString(sum[:]), "ec2", c.region, time.Now()); err != nil {
		return nil, err
	}
	resp, err := c.HTTPClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, &answerError{status: http.StatusServiceUnavailable, APIError: &smithy.GenericAPIError{Code: "IncompleteAnswer", Message: err.Error()}}
	}
	if resp.StatusCode != http.StatusOK {
		return nil, parseError(resp.StatusCode, text)
	}
	p := new(page)
	if err := xml.Unmarshal(text, p); err != nil {
		return nil, fmt.Errorf("answer: %w", err)
	}
	return p, nil
}

func (c client) endpoint() string {
	if at := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_EC2"), aws.ToString(c.BaseEndpoint)); at != "" {
		return at
	}
	domain := "amazonaws.com"
	if strings.HasPrefix(c.region, "cn-") {
		domain += ".cn"
	}
	return "https://ec2." + c.region + "." + domain + "/"
}

// answerError is an error that EC2 returned, in a form that the SDK's rules for retries understand.
type answerError struct {
	smithy.APIError
	status int
}

func (e *answerError) Error() string       { return e.ErrorCode() + ": " + e.ErrorMessage() }
func (e *answerError) HTTPStatusCode() int { return e.status }
func (e *answerError) Unwrap() error       { return e.APIError }

// parseError parses an error of EC2, or of a proxy in front of it.
func parseError(status int, text []byte) error {
	var said struct {
		Code    string `xml:"Errors>Error>Code"`
		Message string `xml:"Errors>Error>Message"`
	}
	if xml.Unmarshal(text, &said) != nil || said.Code == "" {
		said.Code, said.Message = "Status"+strconv.Itoa(status), http.StatusText(status)
	}
	return &answerError{&smithy.GenericAPIError{Code: said.Code, Message: said.Message}, status}
}
