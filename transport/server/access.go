package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/clock"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

const (
	// A change of access waits so long for all nodes, and queries them at this interval.
	confirmTimeout, confirmInterval = 1200 * time.Millisecond, 20 * time.Millisecond
	// maxNamed bounds the callers that a message names.
	maxNamed = 10
)

type accessService struct {
	musterv1grpc.UnimplementedAccessServiceServer
	s *Server
}

func (v *accessService) Invite(ctx context.Context, q *musterv1.InviteRequest) (*musterv1.InviteResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Invite{Invite: q}}, (*musterv1.Outcome).GetInvite)
}

func (v *accessService) Take(ctx context.Context, q *musterv1.TakeRequest) (*musterv1.TakeResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Take{Take: q}}, (*musterv1.Outcome).GetTake)
}

func (v *accessService) Revoke(ctx context.Context, q *musterv1.RevokeRequest) (*musterv1.RevokeResponse, error) {
	r, err := apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Revoke{Revoke: q}}, (*musterv1.Outcome).GetRevoke)
	if err == nil {
		r.Nodes, r.Unconfirmed = v.s.awaitNodes(ctx, func(n *musterv1.NodeStatus) bool { return n.Number >= r.Number })
	}
	return r, err
}

func (v *accessService) WhoAmI(ctx context.Context, q *musterv1.WhoAmIRequest) (*musterv1.WhoAmIResponse, error) {
	rights, refusal := v.s.authorize(ctx, q)
	r := &musterv1.WhoAmIResponse{Name: fsm.CallerName(callerOf(ctx)), Grant: rights.Grant()}
	r.MayChangeWorlds, r.MayChangeCluster = rights.Role == musterv1.Grant_ROLE_OPERATOR, rights.IsAdmin()
	r.MayScheduleHosts, r.MayReadOutput = r.MayChangeWorlds, rights.Role != musterv1.Grant_ROLE_UNSPECIFIED
	r.Owner, r.MayCreateWorlds = rights.Owner(), rights.MayCreateWorlds()
	r.UnixLogin, r.Authority = callerOf(ctx).GetUnixLogin(), v.s.authority()
	v.s.local(func(st *fsm.State) {
		r.MayVouch, r.Fingerprint = st.MayVouch(rights), st.Security().GetFingerprint()
		r.AskAgainNs = int64(max(minAskAgain, time.Duration(st.HostCount())*askAgainPerHost))
	})
	if r.MayCreateWorlds {
		r.MailDomains = v.s.cfg.MailDomains
	}
	return r, rpcstatus.Error(refusal)
}

// authority returns WhoAmIResponse.authority.
func (s *Server) authority() (pem string) {
	for _, secret := range s.cfg.Keys.Trusted() {
		pem += secret.AuthorityPEM()
	}
	return pem
}

func (v *accessService) List(ctx context.Context, q *musterv1.ListRequest) (*musterv1.ListResponse, error) {
	return v.list(ctx, q, !q.GetStale())
}

// list adds the last use of each identity, on this node or on any.
func (v *accessService) list(
	ctx context.Context, q *musterv1.ListRequest, anyNode bool,
) (page *musterv1.ListResponse, err error) {
	if _, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { page = st.Identities(r, q) }); err != nil {
		return nil, err
	}
	byName := map[string]*musterv1.Identity{}
	for _, i := range page.Identities {
		if stored, ok := v.s.uses.Load(i.Record.Name); ok {
			u := stored.(use)
			i.SeenUnixMs, i.Address, i.Fingerprint = u.at.UnixMilli(), u.address, u.fingerprint
		}
		byName[i.Record.Name] = i
	}
	for _, o := range v.s.streams.of(musterv1.Caller_KIND_IDENTITY) {
		if i := byName[o.caller.Name]; i != nil {
			i.SeenUnixMs = time.Now().UnixMilli()
		}
	}
	if anyNode {
		v.addUsesOfPeers(ctx, q.GetPageToken(), byName)
	}
	return page, nil
}

// addUsesOfPeers queries the other nodes for the same page, and keeps each identity's latest use.
func (v *accessService) addUsesOfPeers(ctx context.Context, pageToken string, byName map[string]*musterv1.Identity) {
	list := func(ctx context.Context, conn *grpc.ClientConn) (*musterv1.ListResponse, error) {
		return musterv1grpc.NewAccessServiceClient(conn).List(ctx, &musterv1.ListRequest{PageToken: pageToken, Stale: true})
	}
	for _, other := range queryPeers(v.s.forwarded(ctx), v.s, list) {
		for _, o := range other.Identities {
			if i := byName[o.Record.GetName()]; i != nil && o.SeenUnixMs > i.SeenUnixMs {
				i.SeenUnixMs, i.Address, i.Fingerprint = o.SeenUnixMs, o.Address, o.Fingerprint
			}
		}
	}
}

func (v *accessService) Secure(ctx context.Context, q *musterv1.SecureRequest) (*musterv1.SecureResponse, error) {
	now, err := v.security(ctx, q)
	if err != nil {
		return nil, err
	}
	if !q.Off && !q.Anyway && now != nil && !now.Secured {
		_, without := v.s.awaitNodes(ctx, follows(now))
		if cut := slices.Concat(prefixed("node ", without), v.s.Anonymous()); len(cut) > 0 {
			return nil, wouldCutOff("secure the cluster", cut, "give them the secret or an identity")
		}
	}
	now, err = v.change(ctx, &musterv1.Command{Body: &musterv1.Command_Secure{Secure: q}})
	return &musterv1.SecureResponse{Security: now}, err
}

func (v *accessService) Rotate(ctx context.Context, q *musterv1.RotateRequest) (*musterv1.RotateResponse, error) {
	now, err := v.security(ctx, q)
	if err != nil {
		return nil, err
	}
	// Nodes read their files once a second, so a copy may just have arrived.
	_, without := v.s.awaitNodes(ctx, func(n *musterv1.NodeStatus) bool {
		held := v.s.cfg.Keys.Fingerprints()
		q.Fingerprint = held[len(held)-1]
		return slices.Contains(n.Fingerprints, q.Fingerprint) && (q.Fingerprint != now.GetFingerprint() || now.GetPrevious() != "")
	})
	if len(without) > 0 {
		return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS,
			"cannot rotate: a new secret has not been confirmed by %s; "+
				"run 'muster secret new --add FILE', and copy the file to all nodes", Names(without))
	}
	if now, err = v.change(ctx, &musterv1.Command{Body: &musterv1.Command_Rotate{Rotate: q}}); err != nil {
		return nil, err
	}
	return &musterv1.RotateResponse{Security: now}, v.s.reseal(ctx, now)
}

func (v *accessService) Retire(ctx context.Context, q *musterv1.RetireRequest) (*musterv1.RetireResponse, error) {
	now, err := v.security(ctx, q)
	if err != nil {
		return nil, err
	}
	if now.GetPrevious() != "" && !q.Anyway {
		_, behind := v.s.awaitNodes(ctx, follows(now))
		outdated, err := v.outdated(ctx, now)
		if err != nil {
			return nil, err
		}
		if cut := slices.Concat(prefixed("node ", behind), outdated); len(cut) > 0 {
			return nil, wouldCutOff("retire the secret", cut, "have each of them run a command, "+
				"and replace any tokens that are not stored in a login")
		}
	}
	if err := v.s.reseal(ctx, now); err != nil {
		return nil, err
	}
	now, err = v.change(ctx, &musterv1.Command{Body: &musterv1.Command_Retire{Retire: q}})
	return &musterv1.RetireResponse{Security: now}, err
}

// security reads the cluster's Security on the leader.
func (v *accessService) security(ctx context.Context, request proto.Message) (now *musterv1.Security, err error) {
	_, err = v.s.read(ctx, request, func(st *fsm.State, _ fsm.Rights) { now = st.Security() })
	return now, err
}

// change changes the cluster's Security, and waits for the nodes that answer.
func (v *accessService) change(ctx context.Context, c *musterv1.Command) (*musterv1.Security, error) {
	now, err := apply(ctx, v.s, c, (*musterv1.Outcome).GetSecurity)
	if err == nil {
		v.s.awaitNodes(ctx, follows(now))
	}
	return now, err
}

func follows(security *musterv1.Security) func(*musterv1.NodeStatus) bool {
	return func(n *musterv1.NodeStatus) bool { return n.Security.GetNumber() >= security.Number }
}

// outdated returns the callers that are not known to have the secret in use. Only the leader finds
// sessions.
func (v *accessService) outdated(ctx context.Context, now *musterv1.Security) (names []string, err error) {
	q := &musterv1.ListRequest{Stale: true}
	for {
		page, err := v.list(ctx, q, true)
		if err != nil {
			return nil, err
		}
		for _, i := range page.Identities {
			rec := i.Record
			hasSecret := rec.Fingerprint == now.Fingerprint || i.Fingerprint == now.Fingerprint
			isInvited := rec.Invitation.GetUsed() < rec.Invitation.GetUses() && page.ClockNs <= rec.Invitation.UntilNs
			// Lifting a bar makes an invitation, which a user with a Unix login never needs.
			needsInvitation := isInvited && rec.LoginSerial == 0
			isUsable := rec.Credential != nil || needsInvitation
			if isUsable && !hasSecret {
				names = append(names, rec.Name)
			}
		}
		q.PageToken = page.NextPageToken
		if q.PageToken == "" {
			break
		}
	}
	streams := slices.Concat(v.s.streams.of(musterv1.Caller_KIND_PASS), v.s.streams.of(musterv1.Caller_KIND_ROOT))
	for _, o := range streams {
		if connOf(o.ctx).remote.Fingerprint == now.Previous {
			names = append(names, fsm.CallerName(o.caller))
		}
	}
	return names, nil
}

// rotationAlarm describes a rotation that is not complete.
func (v *accessService) rotationAlarm(ctx context.Context) []string {
	var now *musterv1.Security
	if v.s.local(func(st *fsm.State) { now = st.Security() }); now.GetPrevious() == "" {
		return nil
	}
	text := "the old secret " + tlsconf.Short(now.Previous) + " is valid until 'muster secret retire'"
	if names, _ := v.outdated(ctx, now); len(names) > 0 {
		text += "; it is still used by " + Names(names)
	}
	return []string{text}
}

// Anonymous returns the hosts of an open cluster that have no identity, and such sessions on this
// node.
func (s *Server) Anonymous() (names []string) {
	s.local(func(st *fsm.State) { names = prefixed("host ", st.AnonymousHosts()) })
	for _, o := range s.streams.of(musterv1.Caller_KIND_UNSPECIFIED) {
		if o.isSession() {
			names = append(names, "sessions from "+o.caller.GetAddress())
		}
	}
	return names
}

// awaitNodes waits a moment until all nodes confirm something, and returns those that do and the
// others.
func (s *Server) awaitNodes(ctx context.Context, confirms func(*musterv1.NodeStatus) bool) (confirmed, others []string) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for _, p := range s.cfg.Node.Peers() {
		others = append(others, p.Name)
	}
	for {
		statuses := s.peerStatuses(ctx)
		self, _, _ := s.cfg.Node.Status()
		statuses[self.Name] = &musterv1.StatusResponse{Nodes: []*musterv1.NodeStatus{self}}
		others = slices.DeleteFunc(others, func(name string) bool {
			ok := statuses[name] != nil && confirms(statuses[name].Nodes[0])
			if ok {
				confirmed = append(confirmed, name)
			}
			return ok
		})
		if len(others) == 0 || !clock.Sleep(ctx, confirmInterval) {
			slices.Sort(confirmed)
			return confirmed, others
		}
	}
}

func wouldCutOff(action string, callers []string, remedy string) error {
	return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "cannot %s: that would cut off %s; %s, or add --anyway", action, Names(callers), remedy)
}

func prefixed(prefix string, names []string) (out []string) {
	for _, name := range names {
		out = append(out, prefix+name)
	}
	return out
}

// Names lists the first of some names for a message, each once.
func Names(all []string) string {
	all = slices.Compact(slices.Sorted(slices.Values(all)))
	if len(all) > maxNamed {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNamed], ", "), len(all)-maxNamed)
	}
	return strings.Join(all, ", ")
}
