//go:build apiserver

package recorder

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func onlyFrom(clients string) []byte {
	return fmt.Appendf(nil, `{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: db-clients, namespace: shop},
 spec: {expect: only, from: [%s], to: db}}`, clients)
}

func (c *cluster) wantMetric(line string) {
	c.Helper()
	c.Eventually(line, func(ctx context.Context) error {
		out, err := c.ns.Command(ctx, "curl", "--silent", "--noproxy", "*", "http://127.0.0.1:9962/metrics").Output()
		if err == nil && !strings.Contains(string(out), line+"\n") {
			err = fmt.Errorf("it has only %q", regexp.MustCompile(`(?m)^varve_assertion.*`).FindAll(out, -1))
		}
		return err
	})
}

func TestARecorderChecksAssertions(t *testing.T) {
	t.Parallel()
	c := newHooked(t)
	const ofShop, both = "{podSelector: {matchLabels: {app: web}}}", "{podSelector: {matchLabels: {app: web}}}, " +
		"{namespaceSelector: {matchLabels: {team: pay}}}"
	c.apply(ingress("db", ofShop))
	file := c.path("assertions.yaml")
	c.Must(os.WriteFile(file, onlyFrom("web"), 0o600))
	c.flags = append(c.flags, "--assertions", file)
	c.recordFlows(0)
	c.says("assertion check", "1 assertion kept", "file:assertions.yaml")
	c.says("audit reach --to shop/db", "shop/web", "once", "!billing/invoices")

	c.warns(ingress("db", both), "apply --validate=false -f-",
		"this would violate the assertion shop/db-clients: billing/invoices can reach shop/db")
	c.apply(ingress("db", both))
	c.says("assertion check", "1 assertion violated", "billing/invoices", "argo", "varve undo")
	c.says("status", "violated: shop/db-clients")
	c.wantMetric(`varve_assertion_state{assertion="shop/db-clients",state="violated"} 1`)
	c.apply(ingress("db", ofShop))
	c.wantMetric(`varve_assertion_state{assertion="shop/db-clients",state="kept"} 1`)
	c.wantMetric(`varve_assertion_violations_total{assertion="shop/db-clients"} 1`)

	c.Must(os.WriteFile(file, onlyFrom("example.com"), 0o600))
	c.says("status", "the assertions of the log stay as they are", "assertions.yaml:1", "from[0]")
	c.Must(os.WriteFile(file, onlyFrom("wep, web"), 0o600))
	c.says("assertion check", "1 assertion unmatched", "wep matches nothing")

	head := c.File("head", c.output(c.Context(), "log head"))
	until := regexp.MustCompile(`"revision": "(\d+)"`).FindStringSubmatch(c.output(c.Context(), "log head -o json"))[1]
	command := "audit reach --to shop/db -o csv --until " + until + " --witness " + head
	live := c.output(c.Context(), command)
	c.recorder.Stop()
	archived, _ := c.ns.Command(c.Context(), varveBinary, append(strings.Fields(command), "--log", c.path("state"))...).Output() // it has gaps
	if diff := cmp.Diff(live, string(archived)); diff != "" || !strings.Contains(live, "violation,shop/db-clients") {
		t.Errorf("the documents of the recorder and of its files (-live +archived):\n%s\n%s", diff, live)
	}
}
