package dns

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/monitoring"
)

const byWorkload = "labelsContext=source_namespace,source_workload,destination_namespace,destination_workload"

// flowMetricsFlags are the settings that the dashboard of flows needs.
var flowMetricsFlags = []string{
	"--prometheus-serve-addr", "127.0.0.1:9962", "--hubble-metrics", "drop:" + byWorkload + " flow:" + byWorkload,
	"--hubble-metrics", "dns:" + byWorkload, "--hubble-metrics", "httpV2:" + byWorkload,
}

// servesFlowMetrics waits until the agent serves some series, and each metric of the dashboard with the labels that it asks for.
func (s *stage) servesFlowMetrics(series ...string) {
	s.Helper()
	all := monitoring.Dashboards()
	for _, row := range all[slices.IndexFunc(all, func(d monitoring.Dashboard) bool { return d.UID == "varve-flows" })].Rows {
		for _, panel := range row.Panels {
			parts := regexp.MustCompile(`sum by \((.*?)\) \(rate\((\w+)`).FindStringSubmatch(panel.Queries[0].Expr)
			for label := range strings.SplitSeq(parts[1], ", ") {
				series = append(series, parts[2]+`.*[{,]`+label+`="[^"]`)
			}
		}
	}
	client := s.browser(s.node, false)
	s.Eventually("the metrics of flows", func(context.Context) error {
		response, err := client.Get("http://127.0.0.1:9962/metrics") //nolint:noctx // the client has a time limit
		if err != nil {
			return err
		}
		text, err := io.ReadAll(response.Body)
		for _, want := range series {
			if !regexp.MustCompile("(?m)^" + want).Match(text) {
				err = errors.Join(err, fmt.Errorf("no series matches %s", want))
			}
		}
		return errors.Join(err, response.Body.Close())
	})
}
