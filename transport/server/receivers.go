package server

import (
	"context"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/webhook"
	"muster/transport/form"
)

// These checks refuse a receiver of events that no post could reach. They need URL parsers and DNS,
// so they are no rules of the state machine. The limit itself is enforced at each post.

// checkWorldReceiver checks the receiver of a world that is new, or runs again.
func (s *Server) checkWorldReceiver(ctx context.Context, q *musterv1.UpsertWorldRequest) error {
	url := q.GetSpec().GetNotify()
	if q.GetAgain() {
		s.local(func(st *fsm.State) {
			rights, _ := st.RightsOf(callerOf(ctx))
			// A refusal names the receiver's host. The rules refuse a caller that may not read it.
			if rec := st.Record(rights, q.GetSpec().GetWorld(), 0); rights.PermitPrivate("rerun", rec) == nil {
				url = rec.GetSpec().GetNotify()
			}
		})
	}
	return s.checkJobReceiver(ctx, q.GetMeta(), "spec.notify", url)
}

// checkJobReceiver checks the receiver of a world or a role. Without notify-allow, only an
// administrator may choose one on the leader's machine or link.
func (s *Server) checkJobReceiver(ctx context.Context, meta *musterv1.RequestMeta, field, url string) error {
	if url == "" {
		return nil
	}
	if list := s.allowedReceivers(meta); list != "" {
		return s.checkReceiver(ctx, field, url, list)
	}
	isExempt := false
	s.local(func(st *fsm.State) {
		rights, _ := st.RightsOf(callerOf(ctx))
		isExempt = rights.IsAdmin() || st.Answered(meta)
	})
	if isExempt {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads { // the settings of a follower may be outdated
		return errNotLeading
	}
	var unlimited *webhook.Allowed
	if err := unlimited.ForNonAdmin().Check(ctx, url); err != nil {
		return form.Invalid(field, "%v; choose another receiver, or ask an administrator to add it", err)
	}
	return nil
}

// allowedReceivers returns notify-allow. A retry has no limit, since it must get the first answer.
func (s *Server) allowedReceivers(meta *musterv1.RequestMeta) (list string) {
	s.local(func(st *fsm.State) {
		if !st.Answered(meta) {
			list = st.Settings().GetNotifyAllow()
		}
	})
	return list
}

// checkClusterReceiver checks a new value of notify or notify-allow. A new limit may exclude
// present receivers, since it must be possible to cut them off.
func (s *Server) checkClusterReceiver(ctx context.Context, q *musterv1.SetRequest) error {
	url, list := "", s.allowedReceivers(q.GetMeta())
	for _, c := range q.GetChanges() {
		switch c.GetName() {
		case "notify":
			url = c.GetText()
		case "notify-allow":
			list = c.GetList()
			if _, err := webhook.ParseAllowed(list); err != nil {
				return form.Invalid("changes", "%v", err)
			}
		}
	}
	return s.checkReceiver(ctx, "changes", url, list)
}

func (s *Server) checkReceiver(ctx context.Context, field, url, list string) error {
	if url == "" || list == "" {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads { // the settings of a follower may be outdated
		return errNotLeading
	}
	allowed, err := webhook.ParseAllowed(list)
	if err == nil {
		err = allowed.Check(ctx, url)
	}
	if err != nil {
		return form.Invalid(field, "%v; choose a receiver that it allows (%.200s), or ask an operator to extend it", err, list)
	}
	return nil
}

// checkMail refuses mail that this server would not send. A retry must get the first answer.
func (s *Server) checkMail(ctx context.Context, meta *musterv1.RequestMeta, field string, mail *musterv1.Mail, submitter string) error {
	if mail == nil {
		return nil
	}
	if _, _, leads := s.cfg.System.Serving(); !leads { // only the relay of the leader counts
		return errNotLeading
	}
	var rights fsm.Rights
	isRetry := false
	s.local(func(st *fsm.State) {
		rights, _ = st.RightsOf(callerOf(ctx))
		isRetry = st.Answered(meta)
	})
	if isRetry || !rights.MayCreateWorlds() { // the rules refuse such a caller, who need not learn the domains
		return nil
	}
	by := form.Submitter{Owner: rights.Owner(), UnixUser: rights.UnixUser, Claimed: submitter}
	if _, err := form.MailAddresses(mail.To, by, s.cfg.MailDomains); err != nil {
		return form.Invalid(field, "%v", err)
	}
	return nil
}
