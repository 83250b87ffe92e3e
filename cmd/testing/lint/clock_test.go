package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// wallClockReaders are the files that may convert a time to a date or back. They show dates to
// people or read theirs, write those of certificates and entries, read those of files, or choose
// the first number of an empty cluster.
var wallClockReaders = []string{
	"system/webhook/sign.go", "system/webhook/deliver.go", "cmd/internal/node/notify.go",
	"transport/server/alarms.go", "cmd/internal/node/jobs.go", "cmd/internal/parse/times.go",
	"cmd/testing/bench/starts.go", "cmd/internal/render/cluster.go", "cmd/internal/node/members.go", "cmd/internal/cli/serve/server_recover.go",
	"cmd/internal/node/saves/directory.go", "transport/server/services.go", "transport/server/jobs.go",
	"cmd/internal/host/logs/recent.go", "cmd/internal/host/statedir/tempdir.go", "cmd/internal/cli/inspect/logs.go",
	"cmd/internal/host/uploads/cleaner.go", "cmd/internal/host/images/space.go", "transport/archive/pack.go",
	"cmd/internal/host/logs/stored.go", "cmd/internal/host/agent/notices.go", "cmd/internal/host/agent/saves.go",
	"cmd/internal/node/sample_teams.go", "cmd/testing/e2e/simulation/host_own_files.go",
	"cmd/internal/child/keeper/keeper_standby.go", "cmd/internal/child/sshd/sftp_listing.go", "cmd/internal/child/batchnode/agent.go",
	"cmd/internal/child/puller/source.go", "cmd/internal/child/puller/tree.go", "transport/image/fingerprint.go",
	"cmd/internal/cli/batch/job_row.go", "cmd/internal/cli/batch/sacct_times.go",
	"cmd/internal/cli/batch/scontrol_update.go", "cmd/internal/cli/specflags/begin.go", "cmd/internal/slurm/moments.go",
	"cmd/internal/child/keeper/output/times.go", "cmd/internal/host/logs/excerpt.go", "system/output/hosts.go", "transport/client/host_output.go",
	"cmd/internal/host/logs/kept.go", "cmd/internal/child/keeper/keeper_script.go",
	"cmd/internal/host/series/series.go", "system/output/stats.go",
	"cmd/internal/cli/admin/usage.go", "cmd/internal/node/mail/message.go", "system/scheduler/drains.go",
	"cmd/testing/e2e/workload/holds.go", "cmd/testing/e2e/workload/greedy_draw.go",
	"system/system.go", "system/restore.go", "cmd/internal/node/node.go",
	"cmd/internal/render/forecast.go", "cmd/internal/render/format.go", "cmd/internal/render/access.go", "cmd/internal/node/web.go", "transport/server/access.go", "transport/tlsconf/secret.go",
}

// TestWallClock: only wallClockReaders use the wall clock. Everything else measures differences of
// the monotonic clock, so a machine whose clock is an hour off works like any other.
func TestWallClock(t *testing.T) {
	require.Subset(t, goFiles(t), wallClockReaders)
	for _, name := range goFiles(t) {
		reads, err := readsWallClock(filepath.Join(root, name), nil)
		require.NoError(t, err)
		allowed := slices.Contains(wallClockReaders, name)
		switch {
		case reads && !allowed:
			t.Errorf("%s converts a time to a date or back; only wallClockReaders may", name)
		case allowed && !reads:
			t.Errorf("%s does not use the wall clock; remove it from wallClockReaders", name)
		}
	}
}

// readsWallClock reports whether a file calls functions that drop the monotonic clock, such as
// t.UnixMilli and t.Round(0), or that return a time without one, such as time.UnixMilli and
// f.ModTime.
func readsWallClock(name string, src any) (bool, error) {
	file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.SkipObjectResolution)
	if err != nil {
		return false, err
	}
	reads := false
	ast.Inspect(file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		selector, ok := call.Fun.(*ast.SelectorExpr)
		if ok && (len(call.Args) == 0 && strings.HasPrefix(selector.Sel.Name, "Unix") || selector.Sel.Name == "AsTime" || dropsMonotonic(selector, call) || makesTime(selector, call)) {
			reads = true
		}
		return true
	})
	return reads, nil
}

// makesTime reports whether a call returns a time without a monotonic clock. It ignores constant
// times such as time.Unix(1, 0).
func makesTime(selector *ast.SelectorExpr, call *ast.CallExpr) bool {
	if selector.Sel.Name == "ModTime" {
		return true
	}
	from, ok := selector.X.(*ast.Ident)
	return ok && from.Name == "time" &&
		slices.Contains([]string{"Unix", "UnixMilli", "UnixMicro", "Date", "Parse", "ParseInLocation"}, selector.Sel.Name) &&
		slices.ContainsFunc(call.Args, func(e ast.Expr) bool { _, literal := e.(*ast.BasicLit); return !literal })
}

// dropsMonotonic reports whether a call is t.Round(0).
func dropsMonotonic(selector *ast.SelectorExpr, call *ast.CallExpr) bool {
	if selector.Sel.Name != "Round" || len(call.Args) != 1 {
		return false
	}
	arg, ok := call.Args[0].(*ast.BasicLit)
	return ok && arg.Value == "0"
}

func TestWallClock_Snippet(t *testing.T) {
	for src, want := range map[string]bool{
		`package a; var x = time.Now().UnixNano()`:   true,
		`package a; var x = t.Unix()`:                true,
		`package a; var x = p.AsTime()`:              true,
		`package a; var x = time.Now().Round(0)`:     true,
		`package a; var x = d.Round(time.Second)`:    false,
		`package a; var x = time.UnixMilli(7)`:       false,
		`package a; var x = time.Unix(1, 0)`:         false,
		`package a; var x = time.UnixMilli(y)`:       true,
		`package a; var x = time.Unix(s, 0)`:         true,
		`package a; var x, _ = time.Parse(f, s)`:     true,
		`package a; var x = info.ModTime()`:          true,
		`package a; var x = time.Since(t)`:           false,
		`package a; var x = unix.Kill(1, 2)`:         false,
		`package a; func UnixMilli() { f.Unix = 3 }`: false,
	} {
		got, err := readsWallClock("a.go", src)
		require.NoError(t, err, src)
		require.Equal(t, want, got, src)
	}
}
