package keep

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// Each planted secret begins with "Planted". Those that go on with "InRule" stand in a policy, so the log has them.
var (
	anySecret     = regexp.MustCompile(`Planted\w*`)
	outsidePolicy = regexp.MustCompile(`Planted(In(Secret|Request)|Token)\w*`)
)

const apiPolicy = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: api, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: api}}
  ingress:
  - toPorts:
    - ports: [{port: "80", protocol: TCP}]
      rules:
        http:
        - {path: "/public.*"}
        - {path: /plain, headers: ["Authorization: Bearer PlantedInRule%d"]}
        - {path: '/hook\?key=PlantedInRuleQuery'}
        - {path: '/any.*key=PlantedInRuleAny[a-z=0-9]*'}
        - {path: /match, headerMatches: [{name: X-Key, value: PlantedInRuleMatch}]}
        - {path: /secret, headerMatches: [{name: X-Key, secret: {name: key}}]}
        - {path: /inject, headerMatches: [{name: X-Key, secret: {name: key}, mismatch: REPLACE}]}
        - {path: /missing, headerMatches: [{name: X-Key, secret: {name: none}, value: PlantedInRuleFallback}]}
`

// shop has a client and a server under that policy.
type shop struct {
	site
	client, api *testcluster.Container
}

// send returns the status and the body of the response to a request's first line and its further lines.
func (s shop) send(ctx context.Context, lines ...string) (string, error) {
	c, err := s.client.DialTCP(ctx, netip.AddrPortFrom(s.api.IPv4, 80))
	if err != nil {
		return "", err
	}
	defer c.Close()
	s.Must(c.SetDeadline(time.Now().Add(10 * time.Second)))
	if !slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, "Host") }) {
		lines = append(lines, "Host: api")
	}
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\n%s\r\n\r\n", lines[0], strings.Join(lines[1:], "\r\n"))
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return fmt.Sprint(response.StatusCode, " ", string(body)), err
}

func (s shop) want(response string, lines ...string) {
	s.Helper()
	s.Eventually(fmt.Sprint(response, " for ", lines), func(ctx context.Context) error {
		got, err := s.send(ctx, lines...)
		if err == nil && !strings.HasPrefix(got, response) {
			err = errors.New(got)
		}
		return err
	})
}

func (s shop) sendAll() {
	s.want("200", "/plain", "Authorization: Bearer PlantedInRule2")
	s.want("403", "/plain", "Authorization: Bearer PlantedInRequestWrong")
	s.want("200", "/hook?key=PlantedInRuleQuery")
	s.want("200", "/any?key=PlantedInRuleAny")
	s.want("200", "/match", "X-Key: PlantedInRuleMatch")
	s.want("200", "/secret", "X-Key: PlantedInSecret")
	s.want("403", "/secret", "X-Key: other")
	s.want("403", "/secret")
	s.want("200 PlantedInSecret", "/inject", "X-Key: other")
	s.want("200", "/missing", "X-Key: PlantedInRuleFallback")
	s.want("200", "/public?key=PlantedInRequestQuery", "Cookie: PlantedInRequestCookie")
	s.want("200", "/public;jsessionid=PlantedInRequestParameter")
	s.want("403", "/public#PlantedInRequestFragment")
	s.want("400", "/public", "Host: ann:PlantedInRequestHost@api") // from the server
	s.want("400", "/public", "Cookie : PlantedInRequestLine")
	s.want("400", "/public?q=a PlantedInRequestSpace")
	s.want("400", "/public", "Content-Length: PlantedInRequestLength")
	s.want("400", "PlantedInRequestTarget")
	s.want("200", "/public/last")
}

func (s site) search(where, text string, secret *regexp.Regexp) {
	s.Helper()
	if found := secret.FindString(text); found != "" {
		s.Errorf("%s has %s", where, found)
	}
}

// searchFolder reads all files below a folder. The pins are no files.
func (s site) searchFolder(dir string, secret *regexp.Regexp) {
	s.Helper()
	s.Must(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			var text []byte
			text, err = os.ReadFile(path)
			s.search(path, string(text), secret)
		}
		if errors.Is(err, fs.ErrNotExist) { // the agent has replaced it
			return nil
		}
		return err
	}))
}

func (s site) searchBugtool(path string) {
	s.Helper()
	file, err := os.Open(path)
	s.Must(err)
	defer file.Close()
	unpacked, err := gzip.NewReader(file)
	s.Must(err)
	files := tar.NewReader(unpacked)
	for header, err := files.Next(); !errors.Is(err, io.EOF); header, err = files.Next() {
		s.Must(err)
		text, err := io.ReadAll(files)
		s.Must(err)
		s.search(header.Name, string(text), anySecret)
	}
}

func TestNoSecretLeaks(t *testing.T) {
	s := shop{site: newSite(t)}
	secrets, out := t.TempDir(), t.TempDir()
	setSecret := func(value string) {
		s.Must(os.WriteFile(filepath.Join(secrets, "shop", "key"), []byte(value+"\r\n"), 0o600))
	}
	s.Must(os.Mkdir(filepath.Join(secrets, "shop"), 0o700))
	s.Must(os.Mkdir(filepath.Join(out, "archive"), 0o700))
	node, worker := s.AddMachine("n1"), s.AddMachine("n2")
	s.Start(node, "--bpf-lb-sock=false", "--policy-secrets-dir", secrets, "--prometheus-serve-addr", "127.0.0.1:9962",
		"--archive", filepath.Join(out, "archive"), "--archive-interval", "1s")
	line := s.Invitation(node, "--worker")
	s.Start(worker, slices.Concat(line, quick)...)
	s.client, s.api = s.Connect(node, "shop/client", "client"), s.Connect(node, "shop/api", "api")
	s.Serve(s.Listen(s.api.NS, "tcp", ":80"), func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Key")) })

	s.Apply(node, "policy", fmt.Sprintf(apiPolicy, 1))
	s.fails(node, "status", "shop/key cannot be read")
	s.want("403", "/inject")
	s.Varve(node, "apply", s.File("api.yaml", fmt.Sprintf(apiPolicy, 2)))
	setSecret("PlantedInSecretBefore")
	s.want("200", "/secret", "X-Key: PlantedInSecretBefore")
	setSecret("PlantedInSecret")
	s.want("403", "/secret", "X-Key: PlantedInSecretBefore")
	s.sendAll()
	s.Healthy(node)
	s.Prints(node, "observe -o json", "/public/last", "x-key=***", "authorization=***")
	verdict := "policy verdict --from shop/client --to shop/api --port 80 --path /secret"
	s.fails(node, verdict, "denied")
	s.fails(node, verdict+" --header X-Key:guess", "not known", "shop/key")

	for _, command := range []string{"observe -o json", "http log -o json", "status -o json"} {
		s.search(command, s.VarveLine(node, command), anySecret)
	}
	s.search("metrics", s.Exec(node.NS, "curl", "-qfsS", "--noproxy", "*", "http://127.0.0.1:9962/metrics"), anySecret)
	for _, m := range []*testcluster.Machine{node, worker} {
		commandLine, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", m.Agent.PID()))
		s.Must(err)
		s.search("the command line and the log of "+m.Name, string(commandLine)+m.Agent.Log(), regexp.MustCompile("Planted|"+line[3]))
		s.searchFolder(m.State(), outsidePolicy)
	}
	s.searchFolder(filepath.Join(node.State(), "flows"), anySecret)
	s.searchFolder(filepath.Join(node.State(), "dns", "requests"), anySecret)
	s.Varve(node, "log", "backup", filepath.Join(out, "backup"))
	s.Varve(node, "log", "export", "--format", "json", "-f", filepath.Join(out, "log.json"))
	s.searchFolder(out, outsidePolicy)

	report := filepath.Join(t.TempDir(), "report.tar.gz")
	s.Varve(node, "bugtool", "-f", report)
	s.searchBugtool(report)
	for _, command := range []string{"get -o yaml", "log read -o json", "observe -o json", "log verify"} {
		s.search("bugtool's "+command, s.VarveLine(node, "--log "+report+" "+command), anySecret)
	}
	onReport := "--log " + report + " policy verdict --from shop/client --to shop/api --port 80 --path "
	s.fails(node, onReport+"/hook?key=PlantedInRuleQuery", "not known")
	s.fails(node, onReport+"/match --header X-Key:PlantedInRuleMatch", "not known")
	s.fails(node, onReport+"/match", "denied")
	s.Prints(node, "--log "+report+" log read", "policy-set", "objects-restored")
	s.Prints(node, "--log "+report+" audit why --from shop/client --to shop/api --port 80 --path /public", "allowed")
}
