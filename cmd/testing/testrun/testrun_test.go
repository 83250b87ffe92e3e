package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/bulk"
	"muster/cmd/testing/need"
)

// module writes a module with one file of tests for each package.
func module(t *testing.T, packages map[string]string) (dir string) {
	dir = t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module sample\n"), 0o600))
	for name, code := range packages {
		require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		code = "package " + name + "\nimport \"testing\"\n" + code
		require.NoError(t, os.WriteFile(filepath.Join(dir, name, "a_test.go"), []byte(code), 0o600))
	}
	return dir
}

// reported returns the report of a real "go test".
func reported(t *testing.T, dir string) (out, skips string) {
	cmd := exec.CommandContext(t.Context(), "go", "test", "-json", "-vet=off", "./...")
	// With other flags, go would compile the standard library again. But -count turns the cache of
	// results off.
	flags := strings.ReplaceAll(os.Getenv("GOFLAGS"), "-count=1", "") + " -buildvcs=false"
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOFLAGS="+flags, "GOWORK=off")
	events, _ := cmd.CombinedOutput() // some samples fail
	var printed, skipped strings.Builder
	counted, err := report(strings.NewReader(string(events)), &printed, &skipped)
	require.NoError(t, err)
	counted.times = nil // a busy machine can make a sample slow
	require.NoError(t, counted.summarize(&printed, "FILE"))
	return printed.String(), skipped.String()
}

func TestReport_ListsSkipsAlsoFromTheCache(t *testing.T) {
	t.Parallel()
	dir := module(t, map[string]string{"good": `
		func TestPasses(t *testing.T) { t.Log("chatter"); println("more chatter") }
		func TestPlain(t *testing.T) { t.Skip("install a\nlong trace") }
		func TestSub(t *testing.T) { t.Run("b", func(t *testing.T) { t.Parallel(); t.Skip("install b") }) }
		func TestLogsLater(t *testing.T) { defer t.Log("WORK=$WORK"); defer t.Log("bye"); t.Skip("install c") }
		func TestBulk(t *testing.T) { t.Skip("` + bulk.Reason + `") }
		func TestReal(t *testing.T) { t.Skip("` + need.RealTimeReason + `") }
		func TestSilent(t *testing.T) { t.SkipNow() }`})
	require.NoError(t, os.WriteFile(filepath.Join(dir, "untested.go"), []byte("package untested"), 0o600))
	const summary = `
Passed: 2
Left to "make test-real": 1
Skipped as long, or for lack of a tool or privilege: 4 \(see FILE\)
`
	for _, result := range []string{`\S+`, `\(cached\)`} {
		out, skips := reported(t, dir)
		require.Regexp(t, "^ok  \tsample/good\t"+result+"\n"+summary+"$", out)
		require.Equal(t, "good.TestPlain: install a\ngood.TestSub/b: install b\ngood.TestLogsLater: install c; bye\n"+
			"good.TestSilent: the test gives no reason\n", skips)
	}
}

func TestReport_KeepsWhatExplainsAFailure(t *testing.T) {
	t.Parallel()
	out, skips := reported(t, module(t, map[string]string{
		"fails": `
			func TestPasses(t *testing.T) { t.Log("chatter") }
			func TestBystander(t *testing.T) { println("WARNING: DATA RACE\n  at a.go") }
			func TestSkips(t *testing.T) { t.Skip("install a") }
			func TestScript(t *testing.T) { t.Fatal("WORK=$WORK\nA=chatter\n# One. (0.1s)\n> chatter\n# Two. (1.5s)\n> false\nFAIL: a.txt:4") }
			func TestFails(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Fatal("wrong value") }) }`,
		"ends": `import "os"
			func TestEnds(t *testing.T) { t.Log("last words"); println("ThreadSanitizer: CHECK failed"); os.Exit(66) }`,
		"broken": `var _ testing.T = missing`,
	}))
	for _, want := range []string{
		`--- FAIL: TestFails .*\n--- FAIL: TestFails/sub .*\n +a_test.go:\d+: wrong value\n`,
		`--- FAIL: TestScript .*\n.*\n +# Two. \(1.5s\)\n +> false\n +FAIL: a.txt:4\n`,
		"WARNING: DATA RACE\n  at a.go\n", "FAIL\tsample/fails\t",
		"--- during TestEnds\n.*last words\nThreadSanitizer: CHECK failed\n", "FAIL\tsample/ends\t",
		`\S+ undefined: missing`, "FAIL\tsample/broken ",
	} {
		require.Regexp(t, "(?m)^"+want, out)
	}
	require.NotRegexp(t, "chatter|=== |--- PASS", out)
	require.Equal(t, 3, strings.Count(out, "FAIL\t"), out)
	require.Equal(t, "fails.TestSkips: install a\n", skips)
	require.Contains(t, lastLine(out), "FAILED: 4 (")
	for _, name := range []string{"fails.TestScript", "fails.TestFails", "sample/ends", "sample/broken"} {
		require.Contains(t, lastLine(out), name)
	}
}

func TestSummary_NamesOnlyTheFirstFailures(t *testing.T) {
	var out strings.Builder
	require.NoError(t, tally{failed: strings.Fields("a b c d e f g")}.summarize(&out, "FILE"))
	require.Equal(t, "\nPassed: 0\nFAILED: 7 (a, b, c, d, e, …)\n", out.String())
}

func TestSummary_ListsTheSlowestPackagesFirst(t *testing.T) {
	const events = `{"Action":"pass","Package":"quick","Elapsed":1}
		{"Action":"pass","Package":"slow","Test":"TestA","Elapsed":6}
		{"Action":"pass","Package":"slow","Elapsed":7.2}
		{"Action":"fail","Package":"slower","Elapsed":120}`
	var out strings.Builder
	counted, err := report(strings.NewReader(events), &out, &out)
	require.NoError(t, err)
	require.NoError(t, counted.summarize(&out, "FILE"))
	require.Equal(t, `
Slowest packages, of 128 s in all:
   120 s  slower
     7 s  slow

Passed: 1
FAILED: 1 (slower)
`, out.String())
}

func TestGuarded(t *testing.T) {
	dir := module(t, map[string]string{
		"plain": `func TestPlain(t *testing.T) {}`,
		"some": `
			func TestDirect(t *testing.T) { t.Run("a", func(t *testing.T) { t.Skipf("no") }) }
			func TestHelper(t *testing.T) { outer(t) }
			func TestMethod(t *testing.T) { s.mount() }
			func TestPassed(t *testing.T) { t.Run("a", inner) }
			func TestUnguarded(t *testing.T) { mount() }
			func TestBulk(t *testing.T) { bulk.SkipIfRaced(t) }
			func TestReal(t *testing.T) { need.RealTime(t); _ = need.HasRealTime() }
			func outer(t *testing.T) { outer(t); inner(t) }
			func inner(t *testing.T) { need.Command(t, "install a", "a") }
			func (s stage) mount() { s.t.SkipNow() }`,
	})
	t.Chdir(dir)
	var out strings.Builder
	require.NoError(t, printSelection(&out, []string{"./plain", "./some"}, guards))
	require.Equal(t, "-run=^(TestDirect|TestHelper|TestMethod|TestPassed)$\n./some\n", out.String())
	require.Error(t, printSelection(&out, []string{"./plain"}, guards))
}

func TestRealTime(t *testing.T) {
	t.Chdir(module(t, map[string]string{
		"plain": `func TestGuarded(t *testing.T) { need.Command(t, "install a", "a") }`,
		"some": `
			func TestMarked(t *testing.T) { need.RealTime(t) }
			func TestPartly(t *testing.T) { t.Run("a", func(t *testing.T) { need.RealTime(t) }) }
			func TestPatient(t *testing.T) { wait(need.Patience) }`,
		"examples": `func TestMain(m *testing.M) { need.RealTimeExamples(); m.Run() }`,
	}))
	var out strings.Builder
	require.NoError(t, printSelection(&out, []string{"./plain", "./some", "./examples"}, realTimeMarks))
	require.Equal(t, "-run=^(TestMarked|TestPartly|Example.*|TestMain)$\n./some\n./examples\n", out.String())
}

func TestLong(t *testing.T) {
	dir := module(t, map[string]string{"some": `
		func TestOnlyLong(t *testing.T) { need.Long(t, "a") }
		func TestLarger(t *testing.T) { _ = os.Getenv("MUSTER_LONG") }
		func TestShort(t *testing.T) { need.Command(t, os.Getenv("HOME")) }`})
	tests, err := testsThatCall(filepath.Join(dir, "some"), longMarks)
	require.NoError(t, err)
	require.Equal(t, []string{"TestLarger", "TestOnlyLong"}, tests)
	tests, err = testsThatCall(filepath.Join(dir, "some"), guards)
	require.NoError(t, err)
	require.Equal(t, []string{"TestShort"}, tests)
}

func TestGuarded_AVariableNamedNeedIsNoGuard(t *testing.T) {
	dir := filepath.Join(module(t, map[string]string{"some": `
		func TestProduct(t *testing.T) { place() }
		func TestEquipment(t *testing.T) { start(t) }`}), "some")
	for name, source := range map[string]string{
		"product.go":   `package some; func place() { need := size(); need.Max(1) }`,
		"equipment.go": `package some; import "muster/cmd/testing/need"; func start(t T) { need.Command(t) }`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(source), 0o644))
	}
	tests, err := testsThatCall(dir, guards)
	require.NoError(t, err)
	require.Equal(t, []string{"TestEquipment"}, tests)
}
