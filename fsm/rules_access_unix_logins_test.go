package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// loginCluster is a secured cluster in which tests send requests about Unix logins.
type loginCluster struct {
	*fsmtest.Machine
	t        *testing.T
	requests int
}

func newLoginCluster(t *testing.T) *loginCluster {
	m, _ := secured(fsm.DefaultSettings())
	return &loginCluster{Machine: m, t: t}
}

func (c *loginCluster) meta() *musterv1.RequestMeta {
	c.requests++
	return &musterv1.RequestMeta{Id: fmt.Append(nil, c.requests), Issued: c.State.Number()}
}

func (c *loginCluster) must(caller *musterv1.Caller, request proto.Message) {
	c.t.Helper()
	require.Nil(c.t, c.Apply(commandOf(caller, request))[0].GetRefusal())
}

func (c *loginCluster) rule(group string) *musterv1.SetGroupRuleRequest {
	return &musterv1.SetGroupRuleRequest{Meta: c.meta(), Group: group, Role: musterv1.Grant_ROLE_USER, Team: "lab"}
}

// logIn returns the caller that the token of a user names.
func (c *loginCluster) logIn(host *musterv1.Caller, q *musterv1.VouchRequest) *musterv1.Caller {
	c.t.Helper()
	c.must(host, q)
	rights, _ := c.State.RightsOf(host)
	user, _, refusal := c.State.Vouch(rights, q)
	require.Nil(c.t, refusal)
	return user
}

func (c *loginCluster) pass(d time.Duration) {
	c.ClockNs += int64(d)
	c.Apply(commandOf(nil, &musterv1.Tick{}))
}

func TestUnixLogin_ExpiresByEitherClock(t *testing.T) {
	for name, row := range map[string]struct {
		asked, lasts time.Duration
		byDate       bool
	}{
		"by default":           {0, 5 * time.Minute, false},
		"during an outage":     {0, 5 * time.Minute, true},
		"if less is asked for": {time.Minute, time.Minute, false},
		"if more is asked for": {time.Hour, 5 * time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoginCluster(t)
			c.must(root, c.rule("research"))
			ann := c.logIn(root, &musterv1.VouchRequest{UnixUser: "ann", Groups: []string{"research"}, LifetimeNs: int64(row.asked)})
			require.True(t, c.State.AccessExpires(), "so the leader moves the clocks")
			c.pass(row.lasts - time.Second)
			require.False(t, c.State.LoginHasExpired(ann.UnixLogin))
			if row.byDate {
				c.AheadMs = 2000
				c.pass(0)
			} else {
				c.AheadMs = -time.Hour.Milliseconds()
				c.pass(time.Second)
			}
			require.True(t, c.State.LoginHasExpired(ann.UnixLogin))
		})
	}
}

func TestUnixLogin_BrowserEnds(t *testing.T) {
	for name, end := range map[string]func(*loginCluster){
		"after an hour": func(c *loginCluster) { c.pass(time.Second) },
		"with the rule": func(c *loginCluster) {
			c.must(root, &musterv1.SetGroupRuleRequest{Meta: c.meta(), Group: "research", Remove: true})
		},
		"with the secret": func(c *loginCluster) {
			c.must(root, &musterv1.RotateRequest{Fingerprint: "next"})
			c.must(root, &musterv1.RetireRequest{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoginCluster(t)
			rule := c.rule("research")
			rule.Role = musterv1.Grant_ROLE_OPERATOR
			c.must(root, rule)
			ann := c.logIn(root, &musterv1.VouchRequest{UnixUser: "ann", Groups: []string{"research"}})
			c.must(ann, &musterv1.OpenBrowserRequest{Hash: hashOf("ticket"), Ticket: true})
			c.must(c.State.IdentifyBrowser(hashOf("ticket")), &musterv1.OpenBrowserRequest{Hash: hashOf("cookie")})
			browser := c.State.IdentifyBrowser(hashOf("cookie"))
			c.pass(time.Hour - time.Second)
			_, refusal := c.State.Authorize(browser, &musterv1.InviteRequest{Name: "friend"})
			require.Contains(t, refusal.GetMessage(), "a Unix login cannot create invitations")

			end(c)
			_, refusal = c.State.RightsOf(browser)
			require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, refusal.GetReason())
		})
	}
}

func TestUnixLogin_EndedBrowserStaysEnded(t *testing.T) {
	var invitation []byte // the latest
	setRight := func(c *loginCluster, hasRight bool) {
		meta := c.meta()
		invitation = hashOf(string(meta.Id))
		c.must(root, &musterv1.InviteRequest{
			Meta: meta, Name: "gate", InvitationHash: invitation, NoLogins: !hasRight,
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_HOST, Logins: hasRight},
		})
	}
	for name, row := range map[string]struct {
		change func(*loginCluster)
		ends   bool
	}{
		"no change":           {func(*loginCluster) {}, false},
		"the right withdrawn": {func(c *loginCluster) { setRight(c, false) }, true},
		"the rule removed": {func(c *loginCluster) {
			c.must(root, &musterv1.SetGroupRuleRequest{Meta: c.meta(), Group: "research", Remove: true})
		}, true},
		"the rule for another team": {func(c *loginCluster) {
			rule := c.rule("research")
			rule.Team = "audio"
			c.must(root, rule)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoginCluster(t)
			allow := func() {
				c.must(root, c.rule("research"))
				setRight(c, true)
			}
			allow()
			c.must(c.State.Identify(invitation), &musterv1.TakeRequest{TokenHash: hashOf("gate"), Machine: "gate"})
			ann := c.logIn(c.State.Identify(hashOf("gate")), &musterv1.VouchRequest{UnixUser: "ann", Groups: []string{"research"}})
			c.must(ann, &musterv1.OpenBrowserRequest{Hash: hashOf("cookie")})
			browser := c.State.IdentifyBrowser(hashOf("cookie"))

			row.change(c)
			allow()
			_, refusal := c.State.RightsOf(browser)
			require.Equal(t, row.ends, refusal != nil, refusal)
		})
	}
}

// A token has room for 588 bytes: see tlsconf.Secret.UnixLogin.
func TestUnixLogin_LongestNamesFitInAToken(t *testing.T) {
	c, group := newLoginCluster(t), strings.Repeat("g", 128)
	address := func(letter string) string { return strings.Repeat(letter, 126) + "@x" }
	c.must(root, c.rule(group))
	c.must(root, &musterv1.InviteRequest{
		Meta: c.meta(), Name: address("u"), TokenHash: hashOf("ann"), Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_USER, Team: "lab", UnixUser: "ann"},
	})
	c.must(root, &musterv1.InviteRequest{
		Meta: c.meta(), Name: address("h"), InvitationHash: hashOf("pool"), Uses: 2, Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_HOST, Logins: true},
	})
	c.must(c.State.Identify(hashOf("pool")), &musterv1.TakeRequest{TokenHash: hashOf("host"), Machine: strings.Repeat("m", 63)})
	ann := c.logIn(c.State.Identify(hashOf("host")), &musterv1.VouchRequest{UnixUser: "ann", Groups: []string{group}, Machine: strings.Repeat("m", 256)})
	const large = 1 << 62
	ann.Serial, ann.UnixLogin.Number, ann.UnixLogin.UntilNs, ann.UnixLogin.UntilUnixMs = large, large, large, large
	require.LessOrEqual(t, proto.Size(ann), 588)
}

func TestUnixLogin_RulesAreBounded(t *testing.T) {
	c := newLoginCluster(t)
	for i := range 256 {
		c.must(root, c.rule(fmt.Sprint("group", i)))
	}
	require.Contains(t, c.Apply(commandOf(root, c.rule("more")))[0].GetRefusal().GetMessage(), "there are 256 group rules")
	c.must(root, c.rule("group7"))
}

// Expired identities give way to new ones, and leave their bars.
func TestUnixLogin_BarsAreBounded(t *testing.T) {
	c := newLoginCluster(t)
	c.must(root, c.rule("research"))
	vouch := func(user string) *musterv1.Refusal {
		return c.Apply(commandOf(root, &musterv1.VouchRequest{UnixUser: user, Groups: []string{"research"}}))[0].GetRefusal()
	}
	const guests = 1 << 14
	for i := range guests {
		name := fmt.Sprint("guest", i)
		c.must(root, &musterv1.InviteRequest{
			Meta: c.meta(), Name: name, TokenHash: hashOf(name), TtlNs: int64(time.Hour),
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_USER, Team: "lab", UnixUser: name},
		})
		c.ClockNs += int64(20 * time.Millisecond)
	}
	var refusal *musterv1.Refusal
	for i := 0; refusal == nil; i++ {
		refusal = vouch(fmt.Sprint("student", i))
	}
	require.Contains(t, refusal.Message, "too many identities")

	c.pass(time.Hour)
	require.Nil(t, vouch("ann"))
	require.Nil(t, c.State.Identify(hashOf("guest0")))
	require.Contains(t, vouch("guest0").GetMessage(), "the access of guest0 has expired")
	require.Contains(t, vouch("bob").GetMessage(), "too many Unix users are barred")
	require.Nil(t, vouch("student0"))
}
