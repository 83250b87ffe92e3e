package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// teamsGenerator draws histories of a secured cluster, in which two teams send the commands of a
// generator and manage identities.
type teamsGenerator struct {
	*generator
	teams    map[string]*musterv1.Caller
	browser  []byte   // hash of the last session
	hashes   [][]byte // of credentials, also those that were refused
	vouchers [][]byte // hashes of the tokens of hosts that may vouch, or no longer may
	// login is the last Unix login that a host has obtained.
	login *musterv1.Caller
}

func newTeamsGenerator(seed uint64) *teamsGenerator {
	g := &teamsGenerator{generator: newGenerator(seed), hashes: [][]byte{nil}}
	settings := g.State.Settings()
	settings.EndedWorlds = 1000
	g.Machine, g.teams = secured(settings, "red", "blue")
	g.users = nil // next chooses the callers
	return g
}

// next draws a command with its caller.
func (g *teamsGenerator) next() *musterv1.Command {
	g.ClockNs += g.rng.Int64N(int64(2 * time.Second))
	if g.rng.IntN(20) == 0 {
		g.AheadMs = g.rng.Int64N(240_000) - 60_000
	}
	if g.rng.IntN(8) == 0 {
		return g.nextAboutLogins()
	}
	caller := g.teams[[]string{"red", "blue"}[g.rng.IntN(2)]]
	other := g.State.Identify(g.hashes[max(0, len(g.hashes)-1-g.rng.IntN(4))])
	name, hash := fmt.Sprint("user", g.rng.IntN(4)), hashOf(string(g.bytes()))
	switch n := g.rng.IntN(100); {
	case n < 5:
		g.hashes = append(g.hashes, hash)
		return commandOf(caller, &musterv1.InviteRequest{
			Meta: g.meta(), Name: name, InvitationHash: hash, Uses: g.rng.Uint32N(3), TtlNs: g.rng.Int64N(2) * int64(time.Minute),
			Grant: &musterv1.Grant{Role: []musterv1.Grant_Role{1, 2, 3, 4, musterv1.Grant_ROLE_USER}[g.rng.IntN(5)]},
		})
	case n < 10:
		g.hashes = append(g.hashes, hash)
		return commandOf(other, &musterv1.TakeRequest{TokenHash: hash, Machine: name})
	case n < 12:
		return commandOf(caller, &musterv1.RevokeRequest{Meta: g.meta(), Name: name, AllBelow: n == 10})
	case n < 15:
		return commandOf(root, []proto.Message{&musterv1.SecureRequest{}, &musterv1.RotateRequest{Fingerprint: name}, &musterv1.RetireRequest{}}[n-12])
	case n < 16:
		return commandOf(nil, &musterv1.Reseal{World: g.world(), Environment: g.environment()})
	case n < 19:
		g.browser = hash
		return commandOf(caller, &musterv1.OpenBrowserRequest{Hash: hash, Ticket: n == 16})
	case n < 20:
		return commandOf(g.State.IdentifyBrowser(g.browser), &musterv1.CloseBrowserRequest{})
	case n < 24:
		caller = g.State.IdentifyBrowser(g.browser)
	case n < 40:
		caller = other
	case n < 46:
		caller = g.login
	}
	c := g.command()
	if u := c.GetUpsertWorld(); u.GetSpec().GetExec() != nil {
		u.Spec = proto.CloneOf(u.Spec) // it may be that of a world
		u.Spec.Environment = g.environment()
	}
	m := c.ProtoReflect()
	if c.Caller = caller; slices.Contains(leadersOwn, string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Message().Name())) {
		c.Caller = nil
	}
	if c.GetAnswers() != nil {
		c.Caller = root // the leader checks them against the session
	}
	return c
}

// nextAboutLogins draws a command that decides about Unix logins, or that a login sends. The names
// are those that next invites and revokes.
func (g *teamsGenerator) nextAboutLogins() *musterv1.Command {
	team, role := []string{"red", "blue"}[g.rng.IntN(2)], []musterv1.Grant_Role{musterv1.Grant_ROLE_USER, musterv1.Grant_ROLE_OPERATOR}[g.rng.IntN(2)]
	user, group, hash := fmt.Sprint("user", g.rng.IntN(6)), fmt.Sprint("group", g.rng.IntN(3)), hashOf(string(g.bytes()))
	switch n := g.rng.IntN(20); {
	case n < 4:
		return commandOf(root, &musterv1.SetGroupRuleRequest{Meta: g.meta(), Group: group, Role: role, Team: team})
	case n < 5:
		return commandOf(root, &musterv1.SetGroupRuleRequest{Meta: g.meta(), Group: group, Remove: true})
	case n < 7:
		return commandOf(root, &musterv1.InviteRequest{
			Meta: g.meta(), Name: fmt.Sprint("user", g.rng.IntN(6)), TokenHash: hash, TtlNs: g.rng.Int64N(2) * int64(time.Minute),
			Grant: &musterv1.Grant{Role: role, Team: team, UnixUser: user},
		})
	case n < 10:
		withdraws := n == 9
		g.vouchers = append(g.vouchers, hash)
		return commandOf(root, &musterv1.InviteRequest{
			Meta: g.meta(), Name: "host-" + team, TokenHash: hash, NoLogins: withdraws,
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_HOST, Team: team, Logins: !withdraws},
		})
	case n < 11:
		g.browser = hash
		return commandOf(g.login, &musterv1.OpenBrowserRequest{Hash: hash})
	}
	host := root
	if len(g.vouchers) > 0 && g.rng.IntN(2) == 0 {
		host = g.State.Identify(g.vouchers[len(g.vouchers)-1])
	}
	q := &musterv1.VouchRequest{UnixUser: user, Groups: []string{group, "group0"}, Machine: "m"}
	if rights, refusal := g.State.Authorize(host, q); refusal == nil {
		if login, _, _ := g.State.Vouch(rights, q); login.GetSerial() != 0 {
			g.login = login
		}
	}
	return commandOf(host, q)
}

// environment draws one of a few environments, or none.
func (g *teamsGenerator) environment() *musterv1.Environment {
	if n := g.rng.IntN(4); n > 0 {
		return sealedEnvironment(byte(n), g.State.Security().GetFingerprint())
	}
	return nil
}

// possessions returns all worlds, hosts and identities of a team.
func (g *teamsGenerator) possessions(t *testing.T, team string) []byte {
	r, _ := g.State.RightsOf(g.teams[team])
	page, _ := g.State.Page(r, &musterv1.ViewRequest{IncludeEnded: true})
	hosts, _ := g.State.Hosts(r, &musterv1.HostsRequest{})
	view := page.Answer()
	for _, w := range view.Worlds {
		require.Equal(t, team, w.Team)
		for _, p := range w.Procs {
			p.ReportUnixMs = 0 // an estimate from the events of all teams
		}
	}
	for _, h := range hosts.Hosts {
		h.ReportUnixMs = 0
	}
	view.Number, hosts.Number = 0, 0
	return slices.Concat(marshal(view), marshal(hosts), marshal(g.State.Identities(r, &musterv1.ListRequest{})))
}

// TestHistories_Teams: no command of a team, or of a stranger, changes what another team has. A
// replica that is saved and loaded stays equal.
func TestHistories_Teams(t *testing.T) {
	t.Parallel()
	for seed := range uint64(max(*histories/20, 50)) {
		g, mirror, applied := newTeamsGenerator(seed), fsm.New(), 0
		for step := range 2 * historyLength {
			c := g.next()
			g.Apply(commandOf(nil, &musterv1.Tick{})) // so that the command does not move the clock
			rights, _ := g.State.RightsOf(c.Caller)
			victim := map[bool]string{true: "blue", false: "red"}[rights.Team == "red"]
			before := g.possessions(t, victim)
			require.Empty(t, g.note(g.Append(g.Seal(c))).Broken, "seed %d", seed)
			if c.Caller != nil && c.Caller != root && c.GetTake() == nil {
				require.True(t, bytes.Equal(before, g.possessions(t, victim)), "seed %d: %v", seed, c)
			}
			g.lead()
			for ; applied < len(g.Log); applied++ {
				_, err := g.Log[applied].Apply(mirror)
				require.NoError(t, err)
			}
			require.Equal(t, g.State.Digest(), mirror.Digest(), "seed %d", seed)
			if step%50 == 0 {
				file, err := fsmtest.Encode(mirror)
				require.NoError(t, err)
				mirror, err = fsm.Decode(bytes.NewReader(file))
				require.NoError(t, err, "seed %d", seed)
			}
		}
	}
}
