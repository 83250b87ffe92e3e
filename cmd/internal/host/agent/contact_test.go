package agent

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

func TestContactLog_OnceThenRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		c := contactLog{log: hclog.New(&hclog.LoggerOptions{Output: &out})}
		// during returns the entries of a time in which the agent has these errors in turn.
		during := func(d time.Duration, lapsed bool, refused ...error) []string {
			out.Reset()
			for i := range int(d / time.Second) {
				c.update(lapsed, refused[i%len(refused)])
				time.Sleep(time.Second)
			}
			return strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' })
		}
		requireOne := func(entries []string, texts ...string) {
			t.Helper()
			require.Len(t, entries, 1)
			for _, text := range texts {
				require.Contains(t, entries[0], text)
			}
		}
		unknown := rpcstatus.New(musterv1.Reason_REASON_UNKNOWN_CALLER, "no such token")
		foreign := fmt.Errorf("server n2: %w", tlsconf.ErrNoTLS)

		require.Empty(t, during(time.Hour, false, nil, unknown))
		requireOne(during(firstReminder, true, nil), "[WARN]", "no leader answers")
		requireOne(during(firstReminder, true, unknown), "[ERROR]", "does not know this host", "no such token", "--login")
		requireOne(during(time.Second, true, foreign), "not those of this host's cluster", "does not use TLS")
		require.Len(t, during(time.Hour, true, unknown, foreign), 6)
		during(time.Hour, true, unknown)
		require.Len(t, during(24*time.Hour, true, unknown), 24)
		requireOne(during(time.Hour, false, nil), "accepts this host again")
		full := rpcstatus.New(musterv1.Reason_REASON_FULL, "too many hosts")
		requireOne(during(time.Second, true, full), "refuses this host", "too many hosts")
	})
}
