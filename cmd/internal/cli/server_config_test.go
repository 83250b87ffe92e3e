package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
)

// TestDeploy_FlagsExist parses the options in the files that users install.
func TestDeploy_FlagsExist(t *testing.T) {
	t.Parallel()
	const deploy = "../../../deploy/"
	flag := regexp.MustCompile(`--[a-z-]+[= ]\S+`)
	for file, verb := range map[string]string{
		"systemd/muster-server.service": "server", "systemd/muster-host.service": "host",
		"kubernetes/servers.yaml": "server", "kubernetes/hosts.yaml": "host",
	} {
		text, err := os.ReadFile(deploy + file)
		require.NoError(t, err)
		args := strings.Fields(strings.Join(flag.FindAllString(string(text), -1), " "))
		require.NotEmpty(t, args, file)
		require.NoError(t, verbWithFlags(t, verb).ParseFlags(args), file)
	}
}

// TestDeploy_LaterPodsJoin: all pods of the StatefulSet have the same flags.
func TestDeploy_LaterPodsJoin(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../deploy/kubernetes/servers.yaml")
	require.NoError(t, err)
	flags := strings.Join(regexp.MustCompile(`--(node|advertise|peers|join)=\S+`).FindAllString(string(text), -1), " ")
	flags = strings.NewReplacer("$(POD).$(DOMAIN)", "127.0.0.1$(POD)", "muster-0.$(DOMAIN)", "127.0.0.10", "muster-1.$(DOMAIN)", "127.0.0.11",
		"muster-2.$(DOMAIN)", "127.0.0.12", "$(POD)", "muster-$(POD)").Replace(flags)
	for pod, want := range map[string]string{"0": "forms a cluster of 3", "2": "forms a cluster of 3", "3": "joins the cluster at 127.0.0.10:7380"} {
		var out strings.Builder
		root := newRoot(&base.Globals{})
		root.SetOut(&out)
		root.SetArgs(append(strings.Fields(strings.ReplaceAll(flags, "$(POD)", pod)), "server", "--check", "--insecure", "--listen=127.0.0.1:0", "--data-dir="+t.TempDir()))
		require.NoError(t, root.Execute())
		require.Contains(t, out.String(), want)
	}
}

// verbWithFlags returns a verb with its own and the global flags.
func verbWithFlags(t *testing.T, verb string) *cobra.Command {
	cmd, _, err := newRoot(&base.Globals{}).Find([]string{verb})
	require.NoError(t, err)
	require.NoError(t, cmd.ParseFlags(nil))
	return cmd
}
