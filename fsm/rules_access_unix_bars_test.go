package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
)

// endedUnixUsers are lines of a script in which an identity of each Unix user ends.
var endedUnixUsers = []string{
	// ann is added again under another name, and bob under the same. cat is not.
	"invite ann user team=lab unix=ann as=root", "revoke ann as=root", "invite ann@example.org user team=lab unix=ann as=root",
	"invite bob user team=lab unix=bob as=root", "revoke bob as=root", "invite bob user team=lab unix=bob as=root",
	"invite cat user team=lab unix=cat as=root", "revoke cat as=root",
	// The other identity of dan is renewed by a request that does not name the Unix user.
	"invite dan user team=lab unix=dan as=root", "invite dan-ci user team=lab unix=dan lasting as=root",
	"revoke dan-ci as=root", "invite dan user team=lab as=root",
	// eva is added again after an expiry.
	"invite eva-guest user team=lab unix=eva ttl=1h as=root", "at 2h", "invite eva user team=lab unix=eva as=root",
	// The new cluster has the names of these ended identities already. Only gus is added again.
	"invite fay-ci user team=lab unix=fay as=root", "revoke fay-ci as=root",
	"invite gus-ci user team=lab unix=gus as=root", "revoke gus-ci as=root", "invite gus user team=lab unix=gus as=root",
}

// rebuiltWithLogins returns a new cluster that has restored the file of a lost one, which followed
// some rules and had endedUnixUsers.
func rebuiltWithLogins(t *testing.T, rules uint32) *script {
	lines := append([]string{fmt.Sprint("term aaaa version=", rules)}, endedUnixUsers...)
	if rules >= 7 {
		lines = append(lines, "group staff role=operator team=lab as=root")
	}
	lost := playLines(t, append(lines, "save lost"))

	s := playLines(t, nil)
	s.saved, s.ids, s.hashes = lost.saved, lost.ids, lost.hashes // so that no credential is made twice
	s.AheadMs = (3 * time.Hour).Milliseconds()
	start := fsmtest.TermStart(nil)
	start.ClusterId, start.Fingerprints = "another", []string{"aaaa"}
	s.StartTerm(start)
	for _, line := range []string{
		"group research role=user team=lab as=root", "invite fay-ci reader as=root", "invite gus-ci reader as=root", "restore lost",
	} {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
	}
	require.NoError(t, s.roundTrip())
	return s
}

func TestUnixBars_RebuildFromVersion6AdmitsThoseAddedAgain(t *testing.T) {
	s := rebuiltWithLogins(t, 6)
	require.Equal(t, "research: user of lab\n"+
		"cat is barred by the end of cat\n"+
		"fay is barred by the end of fay-ci\n", s.groupRules("root"))
	for user, identity := range map[string]string{"ann": "ann@example.org", "bob": "bob", "dan": "dan", "eva": "eva", "gus": "gus"} {
		require.Contains(t, s.vouch([]string{user, "research", "as=root"}), identity+" is a user of team lab with the Unix user "+user)
	}
	require.Contains(t, s.vouch([]string{"cat", "research", "as=root"}), "refused: cannot log in as the Unix user cat: cat was revoked")
}

func TestUnixBars_RebuildKeepsRulesAndBars(t *testing.T) {
	s := rebuiltWithLogins(t, 7)
	require.Equal(t, "research: user of lab\n"+
		"staff: operator of lab\n"+
		"cat is barred by the end of cat\n"+
		"dan is barred by the end of dan-ci\n"+
		"fay is barred by the end of fay-ci\n", s.groupRules("root"))
}
