package agent

import (
	"encoding/json"
	"fmt"
	"os"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/sshd"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

const featureSSH = "ssh"

// asSSHServer returns the order of the command that serves SSH beside a run: see package sshd.
func asSSHServer(one *run, spec keeper.Spec, order *musterv1.ExecSpawn) (*musterv1.ExecSpawn, error) {
	muster, err := musterFor(one.machine(), spec, one.progress.path) // a path of this binary that the user can run
	if err != nil {
		return nil, fmt.Errorf("prepare the SSH server: %w", err)
	}
	server := proto.CloneOf(order)
	server.Command = [][]byte{[]byte(muster), []byte("ssh-server")}
	if spec.Container == nil { // an image may lack /bin/sh, and forwards and SFTP must still work
		findShell := [][]byte{[]byte("/bin/sh"), []byte("-c"), []byte(shellScript), []byte(scriptName)}
		server.Command = append(findShell, server.Command...)
	}
	return server, nil
}

// withSSHSettings completes the variables of the SSH server beside a run.
func (a *Agent) withSSHSettings(env []string, one *run, order *musterv1.ExecSpawn) []string {
	settings := sshd.Settings{Guard: a.guardAddress(), GuardPid: os.Getpid(), NoAgent: a.whyNoSSHAgent(one, order)}
	text, _ := json.Marshal(settings) // cannot fail
	return append(rankenv.Delete(env, sshd.SettingsVariable), sshd.SettingsVariable+"="+string(text))
}

// whyNoSSHAgent returns the reason to refuse ssh-agent forwarding into a run, or "" to allow it.
// Forwarding is refused if other people could use the caller's keys.
func (a *Agent) whyNoSSHAgent(one *run, order *musterv1.ExecSpawn) string {
	rank := one.rank.Order
	switch {
	case one.user != nil && a.users.sharesAccount(rank, one.user):
		return "this job runs under an account that it shares with other people's jobs; ask an operator for a --unix-user of your own"
	case !isOwner(order, rank.GetOwner()):
		return "this job is not yours, and its owner could use your keys; connect without -A and ForwardAgent"
	}
	return ""
}

// isOwner reports whether the caller of an order owns a world. Any caller owns an ownerless world.
func isOwner(order *musterv1.ExecSpawn, owner string) bool {
	const rootOwner = "root" // stands for all callers with the cluster's secret, whatever their names
	caller := order.GetClaim().GetOwner()
	switch {
	case owner == "":
		return true
	case caller.GetKind() == musterv1.Caller_KIND_ROOT:
		return owner == rootOwner
	case caller == nil && owner == rootOwner:
		return true // an order without a Claim does not show whether its caller has the secret
	}
	return order.GetCaller() == owner
}
