package node

import (
	"cmp"
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/server"
	"muster/transport/tlsconf"
)

// securityAlarms describes what weakens the protection of this node, or will soon.
func (n *Node) securityAlarms() []*musterv1.Alarm {
	var alarms []*musterv1.Alarm
	if !n.awaitsRestore() { // Until the restore, all hosts are unknown, so refused callers are expected.
		alarms = server.NewAlarms("refusals", n.cfg.Name, n.server.Alarms()...)
	}
	add := func(format string, args ...any) {
		text := "node " + n.cfg.Name + " " + fmt.Sprintf(format, args...)
		alarms = append(alarms, server.NewAlarms("security", n.cfg.Name, text)...)
	}
	var clusterFingerprint string
	n.raft.Read(func() { clusterFingerprint = n.machine.state.Security().GetFingerprint() })
	if !n.guard.rules.Load().Secured {
		alarms = append(alarms, n.openClusterAlarms()...)
	}
	if clusterFingerprint != "" && n.cfg.Keys.Find(clusterFingerprint) == nil {
		add("does not have the cluster's secret %s; copy it from another node", tlsconf.Short(clusterFingerprint))
	}
	n.guard.rejected.Range(func(address, why any) bool {
		add("does not connect to %s: %s", address, why)
		return true
	})
	notAfter, problem := n.cfg.Own.Status() // of the operator's own certificate, --tls-cert
	problem = cmp.Or(problem, n.cfg.Keys.Problem())
	if problem != nil {
		add("ignores a changed file: %v", problem)
	}
	if expiry := expiryText(notAfter); expiry != "" {
		add("has a --tls-cert that %s; replace the file", expiry)
	}
	return alarms
}

// openClusterAlarms warns that the cluster is open. A leader that has a secret also names the
// callers that lack an identity.
func (n *Node) openClusterAlarms() []*musterv1.Alarm {
	alarms := server.NewAlarms("open", "",
		"the cluster is open: any caller that reaches it can run programs on its hosts; see 'muster cluster secure --help'")
	if !n.isLeading() || n.cfg.Keys == nil {
		return alarms
	}
	if names := n.server.Anonymous(); len(names) > 0 {
		alarms = append(alarms, server.NewAlarms("open", "", "still without an identity: "+server.Names(names))...)
	}
	return alarms
}

// expiryText describes how soon a certificate expires. It is empty if more than 30 days are left,
// or if notAfter is zero.
func expiryText(notAfter time.Time) string {
	if notAfter.IsZero() {
		return ""
	}
	left := time.Until(notAfter)
	switch {
	case left <= 0:
		return "has expired"
	case left <= day:
		return "expires within a day"
	case left <= 7*day:
		return "expires within 7 days"
	case left <= 30*day:
		return "expires within 30 days"
	}
	return ""
}
