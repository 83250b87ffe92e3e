package agent

import (
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestAgent_DropsTheUnwrittenEndOfALog(t *testing.T) {
	t.Parallel()
	zeros, mark := strings.Repeat("\x00", 80_000), "\x00\x00\x00\x00\x00\x00\x00\x00time\x00\x00\x00\x00"
	for boot, end := range map[string]string{"same": zeros, "next": ""} {
		dir, store := openStateDir(t), logs.Store{Dir: t.TempDir()}
		inBoot(t, dir, "same").LastOfEarlierBoot(nil)
		order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1}
		require.NoError(t, dir.Keep(&client.Rank{Number: 1, Order: order}))
		log, _, err := store.Open(order)
		require.NoError(t, err)
		written := map[string]string{log: "a\x00b\nstep 7\n", keeper.TimesOf(log): mark}
		for path, text := range written {
			require.NoError(t, os.WriteFile(path, []byte(text+zeros), 0o600))
		}
		_, err = New(Config{State: inBoot(t, dir, boot), Output: store, Ports: &machine.Ports{}, Logger: hclog.NewNullLogger()})
		require.NoError(t, err)
		for path, want := range written {
			text, _ := os.ReadFile(path)
			require.True(t, want+end == string(text), "in the %s boot, %s has %d bytes", boot, path, len(text))
		}
	}
}
