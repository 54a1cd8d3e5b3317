//go:build apiserver

package sql

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/netns"
)

const trinoAddress = "127.0.0.1:8080"

// trino is a client of Trino's REST API.
type trino struct{ http.Client }

// startTrino starts a server in a network namespace that has only loopback.
func startTrino(t *testing.T) *trino {
	launcher, err := exec.LookPath("trino-server")
	must(t, err)
	prefix, dir := filepath.Dir(filepath.Dir(launcher)), t.TempDir()
	home := filepath.Join(prefix, "opt", "trino-server")
	host, err := os.Hostname()
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, "catalog"), 0o700))
	must(t, os.Mkdir(filepath.Join(dir, "plugin"), 0o700))
	must(t, os.Symlink(filepath.Join(home, "plugin", "hive"), filepath.Join(dir, "plugin", "hive")))
	for name, lines := range map[string][]string{
		"hosts": {"127.0.0.1 localhost " + host},
		"config.properties": {
			"node.environment=test",
			"node.internal-address=127.0.0.1",
			"node.bind-ip=127.0.0.1",
			"discovery.uri=http://" + trinoAddress,
			"http-server.log.enabled=false",
			"plugin.dir=" + dir + "/plugin",
			"catalog.config-dir=" + dir + "/catalog",
		},
		"catalog/hive.properties": {
			"connector.name=hive",
			"hive.metastore=file",
			"hive.metastore.catalog.dir=file://" + dir + "/metastore",
			"hive.parquet.time-zone=UTC",
		},
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")), 0o600))
	}
	ns, err := netns.New("varve-trino-" + netns.Suffix())
	must(t, err)
	t.Cleanup(func() { must(t, ns.Close()) })
	_, err = ns.Output(t.Context(), "ip", "link", "set", "lo", "up")
	must(t, err)
	server, err := netns.Start(ns, "env", "-C", dir, "AWS_EC2_METADATA_DISABLED=true", filepath.Join(prefix, "bin", "java"),
		"-Xmx2G", "-XX:+UseG1GC", "-XX:TieredStopAtLevel=1", "-Djdk.attach.allowAttachSelf=true", "-Djava.io.tmpdir="+dir,
		"-Djdk.net.hosts.file=hosts", "-Dconfig=config.properties", "-cp", home+"/lib/*", "io.trino.server.TrinoServer")
	must(t, err)
	t.Cleanup(func() {
		server.Kill()
		if text := server.Log(); t.Failed() {
			t.Log(text[max(0, len(text)-4000):])
		}
	})
	c := new(trino)
	c.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return ns.DialTCP(ctx, netip.MustParseAddrPort(trinoAddress))
	}}
	testwait.Within(t, 5*time.Minute, "Trino", func(ctx context.Context) error {
		_, err := c.run(ctx, "SELECT count(*) FROM information_schema.schemata")
		return err
	})
	return c
}

type trinoPage struct {
	NextURI string
	Data    [][]any
	Error   *struct{ Message string }
}

func (c *trino) fetch(ctx context.Context, method, url, body string) (page trinoPage, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return page, err
	}
	req.Header = http.Header{"X-Trino-User": {"test"}, "X-Trino-Catalog": {"hive"}, "X-Trino-Schema": {"varve"}}
	resp, err := c.Do(req)
	if err != nil {
		return page, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&page)
	return page, err
}

func (c *trino) run(ctx context.Context, statement string) (lines []string, err error) {
	page, err := c.fetch(ctx, http.MethodPost, "http://"+trinoAddress+"/v1/statement", statement)
	for err == nil && page.NextURI != "" {
		page, err = c.fetch(ctx, http.MethodGet, page.NextURI, "")
		for _, row := range page.Data {
			line := fmt.Sprintf(strings.Repeat("|%v", len(row))[1:], row...)
			lines = append(lines, strings.ReplaceAll(line, "<nil>", "NULL"))
		}
	}
	if page.Error != nil {
		err = fmt.Errorf("%s: %s", statement, page.Error.Message)
	}
	return lines, err
}

func TestTrino(t *testing.T) {
	dir, server := exportedTwice(t), startTrino(t)
	ask := func(statement string) []string {
		lines, err := server.run(t.Context(), statement)
		must(t, err)
		return lines
	}
	ask("CREATE SCHEMA varve")
	for _, statement := range append(statements(t, "Schema"), statements(t, "Open them in Trino")...) {
		statement = strings.Replace(statement, "s3://audit/prod/varve-tables-1", "file://"+dir, 1)
		if strings.Contains(statement, "s3:") {
			t.Fatalf("the test cannot replace the location in: %s", statement)
		}
		ask(statement)
	}
	wantAnswers(t, ask)
	for _, table := range []string{"events", "flows", "coverage"} {
		ask("SELECT * FROM " + table) // it fails for a column of another type
	}
}
