package node

import (
	"fmt"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/server"
)

const (
	day = 24 * time.Hour
	// expiryWarning is how long before the end of a host's identity the leader raises an alarm.
	expiryWarning = 7 * day
	// maxExpiryAlarms is the number of expiring identities that are reported at a time.
	maxExpiryAlarms = 5
)

// expiryAlarms warns of hosts whose identities expire soon or have expired. Only the leader warns,
// since each node would report a different remaining time, and so a separate alarm.
func (n *Node) expiryAlarms() (texts []string) {
	if !n.isLeading() {
		return nil
	}
	var expiring []*fsm.ExpiringHosts
	n.raft.Read(func() { expiring = n.machine.state.ExpiringHosts(expiryWarning) })
	for _, e := range expiring[:min(len(expiring), maxExpiryAlarms)] {
		when := "expires in " + render.SpanText(e.Left)
		if e.Left <= 0 {
			when = "has expired by the leader's clock, and its agents cannot join again"
		}
		texts = append(texts, fmt.Sprintf("the access of %s %s; when it ends, the programs on %s end too; %s",
			e.Invited.Name, when, server.Names(e.Hosts), renewal(e)))
	}
	return texts
}

// renewal describes how an operator prolongs an identity.
func renewal(e *fsm.ExpiringHosts) string {
	rec := e.Invited
	if e.Left <= 0 && rec.Grant.Role != musterv1.Grant_ROLE_HOST { // a new lifetime would not revive its token
		return "give its agents an identity with the role host"
	}
	command := fmt.Sprintf("muster access add %s --role %s --ttl 720h", rec.Name, fsm.RoleName(rec.Grant.Role))
	if rec.Grant.Team != "" {
		command += " --team " + rec.Grant.Team
	}
	if uses := rec.Invitation.GetUses(); uses > 1 {
		command += fmt.Sprintf(" --uses %d", uses)
	}
	return "prolong it with '" + command + "', after which the agents keep their credentials"
}
