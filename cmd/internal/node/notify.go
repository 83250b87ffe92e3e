package node

import (
	"fmt"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

// lossAlarm is how long the alarm about lost events or mail stays on.
const lossAlarm = time.Hour

// notifyAlarms describes the webhook receiver that has been failing longest, and the latest losses
// of events and mail. The texts omit the receivers' URLs, which may be secret.
func (n *Node) notifyAlarms() (texts []string) {
	if failures := n.system.Failures(); len(failures) > 0 {
		first := failures[0]
		text := fmt.Sprintf("the events of %s have not been accepted for %v: %v; they are posted again until they are; check the URL of notify",
			sourceOfEvents(first.World), render.SpanText(time.Since(first.Since)), first.Err)
		if more := len(failures) - 1; more > 0 {
			text += fmt.Sprintf("; %d more receivers fail", more)
		}
		texts = append(texts, text)
	}
	var loss, mailLoss *musterv1.NotifyLoss
	n.Read(func(at StateAt) { loss, mailLoss = at.State.NotifyLoss(), at.State.MailLoss() })
	if n.reportsLoss(loss) {
		texts = append(texts, fmt.Sprintf("the receiver of %s has missed events: %s; receivers have missed %d so far; "+
			"this alarm ends an hour after the last one", sourceOfEvents(loss.World), loss.Cause, loss.Events))
	}
	if n.reportsLoss(mailLoss) {
		texts = append(texts, fmt.Sprintf("a mail about job %s was dropped: %s; dropped mails so far: %d; "+
			"this alarm ends an hour after the last one", mailLoss.World, mailLoss.Cause, mailLoss.Events))
	}
	return texts
}

// reportsLoss reports whether a loss, which may be nil, is an alarm of this node. Only the leader
// reports it, since a lagging node would add a second alarm with another count.
func (n *Node) reportsLoss(loss *musterv1.NotifyLoss) bool {
	return n.isLeading() && loss != nil && time.Since(time.UnixMilli(loss.WallMs)) < lossAlarm
}

func sourceOfEvents(world string) string {
	if world == "" {
		return "the cluster"
	}
	return "world " + world
}
