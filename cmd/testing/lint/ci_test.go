package lint

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	yamlv3 "go.yaml.in/yaml/v3"
)

var (
	anyStep         = regexp.MustCompile(`(?m)^\s*(?:if_changed |try )?(?:step|begin) ([a-z-]+) `)
	conditionalStep = regexp.MustCompile(`(?m)^\s*if_changed (?:step|begin) ([a-z-]+) `)
	// pathsLine matches a line of .ci/paths, with its step and its pathspecs.
	pathsLine = regexp.MustCompile(`(?m)^([a-z-]+) +(.*)`)
	// testPrefix matches the beginning of a test's name, as in a pattern for -run.
	testPrefix = regexp.MustCompile(`\bTest[A-Z]\w+`)
)

// captured returns the distinct matches of a pattern's first group.
func captured(pattern *regexp.Regexp, text string) (names []string) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		names = append(names, m[1])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func TestCI_EachStepIsInNightly(t *testing.T) {
	files := textFiles(t)
	steps := captured(anyStep, files[".ci/run"])
	require.Subset(t, steps, []string{"test", "sim", "systemd"}, "the pattern misses steps")
	require.Subset(t, captured(anyStep, files[".ci/nightly"]), steps)
}

func TestCI_EachNightlyStepIsScheduled(t *testing.T) {
	var workflow struct {
		On   struct{ Schedule []struct{ Cron string } }
		Jobs map[string]struct {
			Strategy struct{ Matrix struct{ Steps []string } }
			Steps    []struct{ Run string }
		}
	}
	files := textFiles(t)
	require.NoError(t, yamlv3.Unmarshal([]byte(files[".github/workflows/nightly.yml"]), &workflow))
	require.NotEmpty(t, workflow.On.Schedule)
	job := workflow.Jobs["run"]
	require.Contains(t, job.Steps, struct{ Run string }{".ci/nightly ${{ matrix.steps }}"})

	// Each job installs the packages without naming that step.
	scheduled := strings.Fields("packages " + strings.Join(job.Strategy.Matrix.Steps, " "))
	require.ElementsMatch(t, captured(anyStep, files[".ci/nightly"]), scheduled)
}

// A conditional step without paths, or with the former name of a directory, would not run.
func TestCI_ConditionalStepsHaveExistingPaths(t *testing.T) {
	files := textFiles(t)
	require.ElementsMatch(t, append(captured(conditionalStep, files[".ci/run"]), "all"), captured(pathsLine, files[".ci/paths"]))
	names := slices.Collect(maps.Keys(files))
	for _, line := range pathsLine.FindAllStringSubmatch(files[".ci/paths"], -1) {
		for pathspec := range strings.FieldsSeq(line[2]) {
			pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pathspec), `\*`, ".*") + "(/|$)")
			assert.True(t, slices.ContainsFunc(names, pattern.MatchString), "no file matches %s in .ci/paths", pathspec)
		}
	}
}

// The short forms select tests by name, and go test ignores a name that matches nothing.
func TestCI_SelectedTestsExist(t *testing.T) {
	files := textFiles(t)
	var tests []string
	for name, text := range files {
		if strings.HasSuffix(name, "_test.go") {
			tests = append(tests, captured(declaredTest, text)...)
		}
	}
	for name, text := range files {
		if !strings.HasPrefix(name, ".ci/") {
			continue
		}
		for _, prefix := range testPrefix.FindAllString(text, -1) {
			isSelected := func(test string) bool { return strings.HasPrefix(test, prefix) }
			assert.True(t, slices.ContainsFunc(tests, isSelected), "%s names %s, which does not exist", name, prefix)
		}
	}
}

// A repository has .ci/changed, and a small table of paths.
type repository struct {
	t   *testing.T
	dir string
}

// newRepository has one commit on main, at hour 0.
func newRepository(t *testing.T) repository {
	r := repository{t, t.TempDir()}
	script, err := os.ReadFile(filepath.Join(root, ".ci/changed"))
	require.NoError(t, err)
	r.write(".ci/changed", string(script))
	r.write(".ci/paths", "# A comment.\n\nall  Makefile\ngates  fsm\nsearch  raftnode\nways  cmd/*ssh*\nways  sftp\n")
	r.write(".gitignore", "*.test\n")
	r.run("git init -q -b main")
	r.commit(0, "Makefile", "fsm/a.go", "raftnode/a.go", "cmd/ssh.go")
	return r
}

func (r repository) write(name, text string) {
	path := filepath.Join(r.dir, name)
	require.NoError(r.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(r.t, os.WriteFile(path, []byte(text), 0o644))
}

// run runs a script without the developer's settings of git.
func (r repository) run(script string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "bash", "-ec", script)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_CEILING_DIRECTORIES=" + filepath.Dir(r.dir)}
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s", out)
	return string(out)
}

// commit changes some files at an hour.
func (r repository) commit(hour int, names ...string) {
	date := time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC).Format(time.RFC3339)
	for _, name := range names {
		r.write(name, date)
	}
	r.run(fmt.Sprintf("git add . && GIT_COMMITTER_DATE=%s git -c user.name=a -c user.email=a@localhost commit -q -m Change", date))
}

func (r repository) requireChanged(steps ...string) {
	r.t.Helper()
	require.ElementsMatch(r.t, steps, strings.Fields(r.run("bash .ci/changed")))
}

func TestChanged_ABranchIsComparedWithItsMergeBase(t *testing.T) {
	r := newRepository(t)
	r.commit(1, "raftnode/a.go")
	r.run("git branch topic")
	r.commit(2, "Makefile")
	r.run("git switch -q topic")
	r.commit(3, "README.md")
	r.requireChanged()
	r.commit(4, "fsm/a.go")
	r.commit(100, "README.md")
	r.requireChanged("gates")

	// The checkout of a pull request has no local branch.
	r.run("git update-ref refs/remotes/origin/main main && git switch -q --detach && git branch -D main topic")
	r.requireChanged("gates")
	r.commit(101, "cmd/agent/ssh_guard.go", "sftp/a.go")
	r.requireChanged("gates", "ways")
	r.commit(102, "Makefile")
	r.requireChanged("gates", "search", "ways")
}

func TestChanged_MainLooksBackADay(t *testing.T) {
	r := newRepository(t)
	r.commit(10, "raftnode/a.go")
	r.commit(33, "fsm/a.go")
	r.requireChanged("gates", "search")
	r.commit(35, "README.md")
	r.requireChanged("gates")
}

func TestChanged_UncommittedChangesCount(t *testing.T) {
	r := newRepository(t)
	r.commit(100, "README.md")
	r.write("fsm/ignored.test", "")
	r.requireChanged()
	r.write("fsm/a.go", "edited")
	r.requireChanged("gates")
	r.write("cmd/new/ssh.go", "")
	r.requireChanged("gates", "ways")
	r.run("git mv raftnode/a.go moved.go")
	r.requireChanged("gates", "search", "ways")
}

func TestChanged_WithoutHistoryEverythingRuns(t *testing.T) {
	for name, loseHistory := range map[string]string{
		"a shallow clone": "git rev-parse HEAD >.git/shallow",
		"no main":         "git branch -m other",
		"no repository":   "rm -rf .git",
	} {
		t.Run(name, func(t *testing.T) {
			r := newRepository(t)
			r.commit(100, "README.md")
			r.requireChanged()
			r.run(loseHistory)
			r.requireChanged("gates", "search", "ways")
		})
	}
}
