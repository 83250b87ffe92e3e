package serve

import (
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/fsm"
)

// Every setting has a flag with a description, and the flags have the default values.
func TestSettingFlags_CoverAllSettings(t *testing.T) {
	f, cmd := &settingFlags{}, &cobra.Command{}
	f.register(cmd, fsm.ServerMaxGrace)
	flags := cmd.Flags()
	got, err := f.settings()
	require.NoError(t, err)
	want := fsm.DefaultSettings()
	want.MaxGraceNs = new(int64(15 * time.Minute))
	require.True(t, proto.Equal(want, got))
	for _, s := range fsm.ListSettings(got) {
		flag := flags.Lookup(s.Name)
		require.NotNil(t, flag, s.Name)
		require.NotEmpty(t, flag.Usage, s.Name)
	}
	require.Len(t, settingUsage, len(fsm.ListSettings(got)))

	require.NoError(t, flags.Parse([]string{"--orphan-stop", "--orphan-timeout=1m", "--world-events=7", "--notify=http://a/"}))
	got, err = f.settings()
	require.NoError(t, err)
	require.True(t, got.OrphanStop)
	require.Equal(t, int64(time.Minute), got.OrphanNs)
	require.Equal(t, uint32(7), got.WorldEvents)
	require.Equal(t, "http://a/", got.Notify)
	require.ErrorContains(t, flags.Parse([]string{"--notify=alerts"}), "must be a URL")
	require.NoError(t, flags.Parse([]string{"--notify=none"}))
	got, err = f.settings()
	require.NoError(t, err)
	require.Empty(t, got.Notify)

	require.NoError(t, flags.Parse([]string{"--orphan-timeout=1s"}))
	_, err = f.settings()
	require.ErrorContains(t, err, "orphan timeout 1s and lease 10s collide")
}

func TestDeploy_OptionsExist(t *testing.T) {
	c := &base.Globals{}
	server := NewServer(c)
	c.Register(server)
	_, err := readOptions("../../../../deploy/systemd/server.yaml", server.Flags())
	require.NoError(t, err)
}
