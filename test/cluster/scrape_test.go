package cluster

import (
	"context"
	"io"
	"net/netip"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

func scrape(m *testcluster.Machine) (string, error) {
	c, err := m.NS.DialTCP(context.Background(), netip.MustParseAddrPort(metricsAt))
	if err != nil {
		return "", err
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET /metrics HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	text, err := io.ReadAll(c)
	return string(text), err
}

const metricsAt = "127.0.0.1:9962"
