package fsm_test

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Scripts have these commands about access. Any command takes as=CALLER: root, an identity,
// invited:NAME, login:UNIX-USER, node:NAME, or w/0 for the pass of that rank's latest run.
//
//	term SECRET … [new]
//	invite NAME ROLE [team=T world=W ttl=1h uses=N lasting unix=U nounix logins nologins]
//	take MACHINE [token=T]
//	group GROUP [role=R team=T remove] · vouch UNIX-USER GROUP … · rules CALLER
//	revoke NAME [below] · secure [off] · rotate SECRET · retire
//	sees CALLER · audit

var root = &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: "root@n1"}

func hashOf(text string) []byte {
	sum := sha256.Sum256([]byte(text))
	return sum[:]
}

// commandOf returns the command that has a request as its body.
func commandOf(caller *musterv1.Caller, request proto.Message) *musterv1.Command {
	c := &musterv1.Command{Caller: caller}
	fields := c.ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
	for i := range fields.Len() {
		if fields.Get(i).Message() == request.ProtoReflect().Descriptor() {
			c.ProtoReflect().Set(fields.Get(i), protoreflect.ValueOfMessage(request.ProtoReflect()))
		}
	}
	return c
}

// caller returns a caller as a server would find it, or has found it before its credential ended.
func (s *script) caller(name string) *musterv1.Caller {
	if node, ok := strings.CutPrefix(name, "node:"); ok {
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_NODE, Name: node}
	}
	if user, ok := strings.CutPrefix(name, "login:"); ok {
		return s.logins[user]
	}
	for _, hash := range slices.Backward(s.hashes) {
		c := s.State.Identify(hash)
		if c.GetKind() == musterv1.Caller_KIND_IDENTITY && c.Name == name || c.GetKind() == musterv1.Caller_KIND_INVITATION && "invited:"+c.Name == name {
			c.Address = "10.0.0.9"
			return c
		}
	}
	if strings.Contains(name, "/") {
		p := s.ref(name + "@0")
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_PASS, Name: p.World, Rank: p.Rank, Serial: s.order(name, "")}
	}
	return map[string]*musterv1.Caller{"root": root}[name]
}

// callersCommand is command with the commands about access, and with a caller.
func (s *script) callersCommand(words []string) (*musterv1.Command, error) {
	args, o := split(words[1:])
	newHash := func() []byte {
		s.hashes = append(s.hashes, hashOf(cmp.Or(o["token"], fmt.Sprint(len(s.hashes)))))
		return s.hashes[len(s.hashes)-1]
	}
	var q proto.Message
	switch words[0] {
	case "invite":
		role := roleNamed(args[1])
		i := &musterv1.InviteRequest{
			Meta: s.meta(o), Name: args[0], Grant: &musterv1.Grant{Role: role, Team: o["team"], World: o["world"], UnixUser: o["unix"]},
			NoUnixUser: o.has("nounix"),
			TtlNs:      o.duration("ttl"), Uses: uint32(o.number("uses", 0)), InvitationHash: newHash(),
		}
		i.Grant.Logins, i.NoLogins = slices.Contains(words, "logins"), slices.Contains(words, "nologins")
		if q = i; slices.Contains(words, "lasting") {
			i.TokenHash, i.InvitationHash = i.InvitationHash, nil
		}
	case "take":
		q = &musterv1.TakeRequest{Machine: args[0], TokenHash: newHash()}
	case "revoke":
		q = &musterv1.RevokeRequest{Meta: s.meta(o), Name: args[0], AllBelow: slices.Contains(words, "below")}
	case "group":
		q = &musterv1.SetGroupRuleRequest{
			Meta: s.meta(o), Group: args[0], Role: roleNamed(o["role"]), Team: o["team"], Remove: slices.Contains(words, "remove"),
		}
	case "secure":
		q = &musterv1.SecureRequest{Off: slices.Contains(words, "off")}
	case "rotate":
		q = &musterv1.RotateRequest{Fingerprint: args[0]}
	case "retire":
		q = &musterv1.RetireRequest{}
	default:
		c, err := s.command(words)
		if err == nil && o.has("as") {
			c.Caller = s.caller(o["as"])
		}
		return c, err
	}
	return commandOf(s.caller(o["as"]), q), nil
}

func roleNamed(name string) musterv1.Grant_Role {
	return musterv1.Grant_Role(musterv1.Grant_Role_value["ROLE_"+strings.ToUpper(name)])
}

// vouch does what a server does with a VouchRequest, and keeps the caller that the token names.
func (s *script) vouch(words []string) (text string) {
	args, o := split(words)
	host, q := s.caller(o["as"]), &musterv1.VouchRequest{UnixUser: args[0], Groups: args[1:], Machine: "m"}
	rights, refusal := s.State.Authorize(host, q)
	if refusal != nil {
		return "refused: " + refusal.Message
	}
	user, _, refusal := s.State.Vouch(rights, q)
	if refusal != nil {
		return "refused: " + refusal.Message
	}
	if user.Serial == 0 {
		text = "first login\n" + s.print(s.Append(s.Seal(commandOf(host, q))))
		user, _, _ = s.State.Vouch(rights, q)
	}
	if s.logins == nil {
		s.logins = map[string]*musterv1.Caller{}
	}
	s.logins[q.UnixUser] = user
	rights, _ = s.State.RightsOf(user)
	return text + user.Name + " is " + fsm.GrantText(rights.Grant())
}

// groupRules lists the rules and the bars that a caller can read.
func (s *script) groupRules(name string) (text string) {
	r, _ := s.State.RightsOf(s.caller(name))
	list := s.State.Identities(r, &musterv1.ListRequest{})
	for _, rule := range list.GroupRules {
		text += fmt.Sprintf("%s: %s of %s\n", rule.Group, fsm.RoleName(rule.Role), rule.Team)
	}
	for _, bar := range list.Bars {
		text += fmt.Sprintf("%s is barred by the end of %s\n", bar.UnixUser, bar.Identity)
	}
	return text
}

// sees lists what a caller can read.
func (s *script) sees(name string) string {
	r, refusal := s.State.Authorize(s.caller(name), &musterv1.ViewRequest{})
	if refusal != nil {
		return refusal.Message
	}
	var worlds, hosts, events []string
	page, _ := s.State.Page(r, &musterv1.ViewRequest{IncludeEnded: true})
	for _, w := range page.Answer().Worlds {
		worlds = append(worlds, w.World)
	}
	pool, _ := s.State.Hosts(r, &musterv1.HostsRequest{})
	for _, h := range pool.Hosts {
		for _, p := range h.Places {
			h.Name += ":" + p.World
		}
		hosts = append(hosts, h.Name)
	}
	for _, e := range s.State.Watch(r, &musterv1.WatchRequest{From: s.State.Epoch()}).Events {
		events = append(events, cmp.Or(e.World, "(cluster)"))
	}
	slices.Sort(events)
	return fmt.Sprintf("worlds %v, hosts %v, events of %v", worlds, hosts, slices.Compact(events))
}

func (s *script) audit() (text string) {
	for _, e := range s.State.Watch(fsm.AllRights(), &musterv1.WatchRequest{From: 1, Access: true}).Events {
		text += fmt.Sprintf("%s (by %s)\n", e.Text, cmp.Or(e.Caller, "-"))
	}
	return text
}
