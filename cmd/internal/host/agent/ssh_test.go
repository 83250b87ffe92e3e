package agent

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestLocalJob_IsForeign(t *testing.T) {
	job := func(cluster, world, owner string, user uint32) localJob {
		return localJob{programInfo{Cluster: cluster, World: world, Owner: owner}, user}
	}
	mine := job("c", "lab", "ann", 1)
	require.True(t, mine.isForeign(job("c", "other", "bob", 1)), "a shared account")
	require.False(t, mine.isForeign(job("c", "other", "ann", 2)), "the owner's other job")
	require.True(t, mine.isForeign(job("d", "lab", "ann", 2)), "a namesake in another cluster")
	require.True(t, mine.isForeign(job("c", "old", "", 2)), "without an owner, the account decides")
	require.False(t, mine.isForeign(job("", "", "", 1)))
	require.False(t, job("c", "lab", "", 1).isForeign(job("c", "lab", "", 2)), "a rank of the same job")
}

func TestWhyNoSSHAgent(t *testing.T) {
	account := func(uid uint32) *machine.User { return &machine.User{Credential: syscall.Credential{Uid: uid}} }
	a := &Agent{users: users{fallback: account(9)}}
	const identity, secret = musterv1.Caller_KIND_IDENTITY, musterv1.Caller_KIND_ROOT
	for name, c := range map[string]struct {
		user                    *machine.User
		unixUser, owner, caller string
		kind                    musterv1.Caller_Kind
		want                    string
	}{
		"an own account":              {account(1), "ann", "ann", "ann", identity, "^$"},
		"the agent's account":         {nil, "", "root", "ann", secret, "^$"},
		"an older order":              {nil, "", "", "ann", identity, "^$"},
		"--user":                      {account(9), "", "ann", "ann", identity, "shares"},
		"--user, by its name":         {account(9), "pool", "ann", "ann", identity, "shares"},
		"an earlier agent's --user":   {account(8), "", "ann", "ann", identity, "shares"},
		"an operator":                 {nil, "", "ann", "olga", identity, "not yours"},
		"the secret, with any name":   {nil, "", "ann", "ann", secret, "not yours"},
		"the job of an administrator": {nil, "", "root", "olga", identity, "not yours"},
	} {
		one := &run{user: c.user, rank: &client.Rank{Order: &musterv1.SpawnOrder{UnixUser: c.unixUser, Owner: c.owner}}}
		order := &musterv1.ExecSpawn{Caller: c.caller, Claim: &musterv1.ExecClaim{Owner: &musterv1.Caller{Kind: c.kind, Name: c.caller}}}
		require.Regexp(t, c.want, a.whyNoSSHAgent(one, order), name)
	}
}
