package inprocess

import (
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/version"
)

// withOldRules runs a test on three nodes that declare the version of the rules in the map. All
// begin with the version before version.Oldest.
func withOldRules(t *testing.T, test func(t *testing.T, c *Cluster, declared map[string]uint32)) {
	declared := map[string]uint32{"n1": version.Oldest - 1, "n2": version.Oldest - 1, "n3": version.Oldest - 1}
	Bubble(t, func(cfg *node.Config) { cfg.Rules = declared[cfg.Name] }, func(t *testing.T, c *Cluster) {
		time.Sleep(5 * time.Second) // They elect a leader and register.
		test(t, c, declared)
	})
}

func stateOf(m *Member) *musterv1.StateStatus {
	_, state, _ := m.Node.Status()
	return state
}

// sessionError returns the error with which a node ends a session before its hello.
func sessionError(t *testing.T, c *Cluster, m *Member, pairs ...string) error {
	stream, err := musterv1grpc.NewMemberServiceClient(c.Conn(m)).Session(metadata.AppendToOutgoingContext(Soon(t), pairs...))
	require.NoError(t, err)
	_, err = stream.Recv()
	return err
}

func TestOldRules_ServeOnlyWhatAnUpgradeNeeds(t *testing.T) {
	withOldRules(t, func(t *testing.T, c *Cluster, _ map[string]uint32) {
		refused := []proto.Message{program("new"), hostJoin("a"), &musterv1.ViewRequest{}, &musterv1.ViewRequest{Stale: true}}
		for _, m := range c.Members {
			errs := []error{sessionError(t, c, m)}
			for _, q := range append(refused, readPool...) {
				errs = append(errs, call(t, c.Conn(m), q))
			}
			for _, err := range errs {
				require.Equal(t, musterv1.Reason_REASON_NOT_SERVING, Reason(err), err)
				require.ErrorContains(t, err, "upgrade and start n1, n2, n3")
			}
			require.NoError(t, call(t, c.Conn(m), &musterv1.StatusRequest{}))
		}
		require.NoError(t, call(t, c.Conn(c.Members[0]), &musterv1.TransferLeaderRequest{}))
		_, err := c.Client().Cluster().SaveState(Soon(t), io.Discard, false)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Zero(t, stateOf(c.Members[0]).ClockNs)
	})
}

func TestOldRules_MoveWhenTheLastVoterHasRegistered(t *testing.T) {
	for _, last := range []uint32{version.Oldest, fsm.MachineVersion} {
		t.Run(fmt.Sprint("its version is ", last), func(t *testing.T) {
			withOldRules(t, func(t *testing.T, c *Cluster, declared map[string]uint32) {
				upgrade := func(m *Member, rules uint32) {
					c.Kill(m)
					declared[m.Name] = rules
					c.Start(m)
					time.Sleep(5 * time.Second)
				}
				upgrade(c.Members[0], fsm.MachineVersion)
				upgrade(c.Members[1], fsm.MachineVersion)
				require.ErrorContains(t, call(t, c.Conn(c.Members[0]), program("w")), "upgrade and start n3, or remove")

				upgrade(c.Members[2], last)
				require.Equal(t, last, stateOf(c.Leader()).MachineVersion)
				JoinGPUHost(t, c, "a")
				submit(t, c.Client(), "w", 1)
				c.AwaitStatus("w", Live)
				c.RequireConverged()
			})
		})
	}
}

func TestOldCallers_AreToldWhatToUpgrade(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		c.Leader()
		c.RequireConverged()
		old := []string{version.Key, strconv.Itoa(version.Oldest - 1)}
		for _, m := range c.Members {
			for reason, errs := range map[musterv1.Reason][]error{
				musterv1.Reason_REASON_NOT_ALLOWED: {call(t, c.Conn(m), job("w", 1), old...), call(t, c.Conn(m), &musterv1.ViewRequest{}, old...)},
				musterv1.Reason_REASON_NOT_SERVING: {call(t, c.Conn(m), hostJoin("a"), old...), sessionError(t, c, m, old...)},
			} {
				for _, err := range errs {
					require.Equal(t, reason, Reason(err), err)
					require.ErrorContains(t, err, "on this machine to v1.6.0 or later")
				}
			}
			require.NoError(t, call(t, c.Conn(m), &musterv1.StatusRequest{}, old...))
			for _, accepted := range [][]string{nil, {version.Key, "1"}, {version.Key, "7"}, {version.Key, "99"}} {
				require.NoError(t, call(t, c.Conn(m), &musterv1.ViewRequest{}, accepted...))
			}
		}
	})
}
