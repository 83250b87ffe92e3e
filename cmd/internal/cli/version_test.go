package cli

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func TestRelease_IsTheFirstOfTheTable(t *testing.T) {
	page, err := os.ReadFile("../../../deploy/docs/reference/releases.md")
	require.NoError(t, err)
	row := regexp.MustCompile(`(?m)^\| (v\d\S+) \|.*\| (\d+) \|$`).FindStringSubmatch(string(page))
	require.NotNil(t, row)
	require.Equal(t, []string{release, fmt.Sprint(fsm.MachineVersion)}, row[1:])
	changelog, err := os.ReadFile("../../../deploy/CHANGELOG.md")
	require.NoError(t, err)
	require.Contains(t, string(changelog), "\n## "+strings.TrimSuffix(release, "-dev")+"\n")
}

func TestRelease_NamesTheArchivesAndTheWheel(t *testing.T) {
	show := func(args ...string) string {
		cmd := exec.Command("make", append(args, "-s", "-C", "../../..", "--eval", "show:; @echo $(VERSION) $(WHEEL_VERSION)", "show")...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	require.Regexp(t, "^"+regexp.QuoteMeta(release)+`(\+[0-9a-f]{8}(\.dirty)?)? `, show())
	require.Equal(t, "v1.2.0 1.2.0\n", show("NUMBER=v1.2.0"))
	require.Equal(t, "v1.2.0-dev+0123abcd 1.2.0-dev+0123abcd\n", show("VERSION=v1.2.0-dev+0123abcd"))
}

func TestBuildName(t *testing.T) {
	built := func(modified string) *debug.BuildInfo {
		return &debug.BuildInfo{Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "0123abcd4567"}, {Key: "vcs.modified", Value: modified}}}
	}
	require.Equal(t, "v1.2.0-dev", buildName("v1.2.0-dev", nil))
	require.Equal(t, "v1.2.0-dev", buildName("v1.2.0-dev", &debug.BuildInfo{}))
	require.Equal(t, "v1.2.0-dev+0123abcd", buildName("v1.2.0-dev", built("false")))
	require.Equal(t, "v1.2.0-dev+0123abcd.dirty", buildName("v1.2.0-dev", built("true")))
	require.Equal(t, "v1.2.0", buildName("v1.2.0", built("false")))
	require.Equal(t, "0123abcd.dirty", commitOf(built("true")))
	require.Empty(t, commitOf(nil))
}
