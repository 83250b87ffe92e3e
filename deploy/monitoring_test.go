package deploy

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestMonitoring_Alerts(t *testing.T) {
	t.Parallel()
	tests := read(t, "monitoring/muster-alerts_test.yml")
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, "monitoring/muster-alerts.yml"), -1) {
		require.Contains(t, tests, `alertname="`+alert[1]+`"`, "each alert needs a test")
	}
	need.Command(t, "install prometheus", "promtool", "--version")
	run(t, read(t, "monitoring/prometheus.yml"), "promtool", "check", "config", "--syntax-only", "/dev/stdin")
	run(t, "", "promtool", "test", "rules", "monitoring/muster-alerts_test.yml")
}

// dashboardQueries returns the queries of all panels, with values for Grafana's variables.
func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	require.NoError(t, json.Unmarshal([]byte(read(t, "monitoring/dashboard.json")), &dashboard))
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, strings.NewReplacer("$job", "muster", "$__rate_interval", "1m").Replace(target.Expr))
		}
	}
	require.NotEmpty(t, queries)
	return queries
}

func TestMonitoring_DashboardQueriesParse(t *testing.T) {
	t.Parallel()
	need.Command(t, "install prometheus", "promtool", "--version")
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for i, query := range dashboardQueries(t) {
		rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", i, query)
	}
	run(t, rules, "promtool", "check", "rules", "/dev/stdin")
}

// TestMonitoring_MetricsExist relies on the page of metrics, which another test compares with a
// node.
func TestMonitoring_MetricsExist(t *testing.T) {
	labels := map[string][]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(muster_\\w+)\\{?([\\w,]*)\\}?` \\| (\\w+)").FindAllStringSubmatch(read(t, "docs/reference/metrics.md"), -1) {
		if row[3] == "histogram" {
			row[1] += "_bucket"
		}
		labels[row[1]] = append(strings.Split(row[2], ","), "job")
	}
	matcher := regexp.MustCompile(`(\w+)[!=]`)
	text := read(t, "monitoring/muster-alerts.yml") + read(t, "monitoring/dashboard.json")
	for _, use := range regexp.MustCompile(`(muster_\w+)(\{[^}]*\})?`).FindAllStringSubmatch(text, -1) {
		require.NotEmpty(t, labels[use[1]], "there is no metric %s", use[1])
		for _, label := range matcher.FindAllStringSubmatch(use[2], -1) {
			require.Contains(t, labels[use[1]], label[1], use[0])
		}
	}
}
