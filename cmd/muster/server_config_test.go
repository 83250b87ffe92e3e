package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

// TestDeploy_FlagsExist parses the options in the files that users install.
func TestDeploy_FlagsExist(t *testing.T) {
	t.Parallel()
	const deploy = "../../deploy/"
	_, err := readOptions(deploy+"systemd/server.yaml", verbWithFlags(t, "server").Flags())
	require.NoError(t, err)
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

// verbWithFlags returns a verb with its own and the global flags.
func verbWithFlags(t *testing.T, verb string) *cobra.Command {
	cmd, _, err := newRoot(&cli{}).Find([]string{verb})
	require.NoError(t, err)
	require.NoError(t, cmd.ParseFlags(nil))
	return cmd
}
