package process

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/transport/version"
)

// rulesOfFile returns the version of the rules in a state file.
func rulesOfFile(t testing.TB, path string) uint32 {
	file, err := os.Open(path)
	require.NoError(t, err)
	defer file.Close()
	state, err := fsm.Decode(file)
	require.NoError(t, err)
	return state.MachineVersion()
}

// requireServedRules checks the rules of a cluster after its first start on the data of a release.
// Rules that are too old have moved to the newest. Others stay, so that the operator can go back.
func requireServedRules(t *testing.T, c *Cluster, saved string) {
	status, want := c.Status(), rulesOfFile(t, saved)
	if want < version.Oldest {
		want = status.GetNodes()[len(c.Servers)-1].GetMachineVersion()
	}
	require.Equal(t, want, status.GetState().GetMachineVersion())
}

// TestFormats_RulesMoveWithADeadVoter: the three servers of each release had running jobs, and n1
// does not start. Under rules that are too old, the others only name the remedies and write
// backups. Each remedy makes them serve, without another restart.
func TestFormats_RulesMoveWithADeadVoter(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, remedy := range map[string]func(agentArchive){
		"start":  func(a agentArchive) { a.Servers[0].Start() },
		"remove": func(a agentArchive) { a.asRoot("cluster", "remove", "n1") },
	} {
		t.Run(name, func(t *testing.T) {
			forEachArchive(t, agentArchives, func(t *testing.T, dir string) {
				a := openAgentArchive(t, dir)
				saved := a.path("saved.state")
				for _, s := range a.Servers[1:] {
					s.Start()
				}
				if rulesOfFile(t, saved) < version.Oldest {
					a.requireAwaitsFirstServer(saved)
					remedy(a)
				}
				require.Regexp(t, `rooted-running +Live`, a.asRoot("world", "list", "--timeout", "30s"))
				a.asRoot("state", "diff", saved)
				a.asRoot("world", "create", "new", "--procs", "1")
				require.GreaterOrEqual(t, a.Status().GetState().GetMachineVersion(), uint32(version.Oldest))
			})
		})
	}
}

// requireAwaitsFirstServer checks a cluster whose rules are too old, and whose voter n1 is down.
func (a agentArchive) requireAwaitsFirstServer(saved string) {
	const remedies = "upgrade and start n1, or remove a lost server with 'muster cluster remove NAME'"
	secret := "--secret-file=" + a.path("secret")
	a.shows(remedies, secret, "status")
	clockNs := a.Status().GetState().GetClockNs()

	code, _, errs := a.Muster(secret, "world", "create", "early", "--procs", "1", "--timeout", "1s")
	require.NotZero(a.t, code)
	require.Contains(a.t, strings.Join(strings.Fields(errs), " "), "upgrade and start n1")

	a.asRoot("state", "save", a.path("meanwhile.state"))
	a.asRoot("state", "diff", saved, a.path("meanwhile.state"))
	require.Equal(a.t, rulesOfFile(a.t, saved), rulesOfFile(a.t, a.path("meanwhile.state")))
	require.Equal(a.t, clockNs, a.Status().GetState().GetClockNs())
}
