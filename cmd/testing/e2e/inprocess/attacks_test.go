package inprocess

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base32"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/cmd/testing/bulk"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/tlsconf"
	"muster/transport/tlsconf/tlsconftest"
)

// TestAttacks has the attacks over the network. Those on files and processes, 12 and 23, are in
// process.TestAttacks_OnTheMachine.
func TestAttacks(t *testing.T) {
	bulk.SkipIfRaced(t)
	for _, name := range slices.Sorted(maps.Keys(attacks)) {
		t.Run(name, func(t *testing.T) { synctest.Test(t, attacks[name].play) })
	}
}

func requeueOf(name string) *musterv1.RestartRequest {
	return &musterv1.RestartRequest{World: name, All: true, Requeue: true}
}

// unprepared is an attack that needs nothing.
func unprepared(run func(s *scene)) attack {
	return func(s *scene) func() { return func() { run(s) } }
}

// by is an attack with an identity.
func by(role musterv1.Grant_Role, team string, run func(s *scene, eve client.Config)) attack {
	return func(s *scene) func() {
		eve := s.Identity("eve", role, team)
		return func() { run(s, eve) }
	}
}

var (
	stopOurs  = &musterv1.StopRequest{Worlds: []string{"ours"}}
	lowerOurs = &musterv1.SetPriorityRequest{Name: "ours", Priority: -1}
	holdOurs  = &musterv1.DeferRequest{Name: "ours", Change: &musterv1.DeferRequest_Hold{Hold: &musterv1.Hold{}}}
	limitOurs = &musterv1.SetTimeLimitRequest{World: "ours", TimeLimitNs: int64(time.Second)}
	execOurs  = execRequest(execOf("ours", 0, "evil"))
	// readPool are the reads that only readers and operators may make.
	readPool = []proto.Message{&musterv1.QueueRequest{}, &musterv1.UsageRequest{}, &musterv1.TeamsRequest{}}
)

var attacks = map[string]attack{
	"01 call without TLS or without a token": unprepared(func(s *scene) {
		require.ErrorContains(s.t, s.refuses(client.Config{Insecure: true}, unknown, stopOurs, &musterv1.FindLeaderRequest{}, &musterv1.WatchRequest{}), "muster login")
		secured := s.Handshake(s.target, "stranger", stranger(tlsconf.ProtocolGRPC))
		conn, err := client.Config{Insecure: true, Dial: func(context.Context, string) (net.Conn, error) { return secured, nil }}.NewConn(s.target.Address)
		require.NoError(s.t, err)
		defer conn.Close()
		require.Equal(s.t, unknown, Reason(call(s.t, conn, stopOurs)))
	}),
	"02 speak Raft": unprepared(func(s *scene) {
		for purpose := range musterv1.PeerHello_Purpose_name {
			welcome := s.greet(s.Dial(s.target, "stranger"), musterv1.PeerHello_Purpose(purpose))
			require.Contains(s.t, welcome.Error, "speaks TLS")
			require.Empty(s.t, welcome.ClusterId+welcome.ServerId)
		}
		require.Nil(s.t, s.greet(s.Handshake(s.target, "stranger", stranger(tlsconf.ProtocolPeer)), musterv1.PeerHello_PURPOSE_PROBE))
		misnamed := tlsconf.Client{Protocol: tlsconf.ProtocolPeer, Keys: Root.Keys, Name: tlsconf.NodeName("n9")}
		require.Contains(s.t, s.greet(s.Handshake(s.target, "n9", misnamed), musterv1.PeerHello_PURPOSE_RAFT).Error, "that of node n9")
	}),
	"03 act as a node with another secret": func(s *scene) func() {
		keys := tlsconf.NewKeyring(tlsconf.NewSecret())
		s.replaceThird(keys, "it has the secret "+keys.Current().String())
		return func() {
			as := tlsconf.Client{Protocol: tlsconf.ProtocolPeer, Keys: keys, Name: tlsconf.NodeName("n1"), Pin: Secret.Fingerprint()}
			require.Nil(s.t, s.greet(s.Handshake(s.target, "stranger", as), musterv1.PeerHello_PURPOSE_PROBE))
		}
	},
	"04 impersonate a server": unprepared(func(s *scene) {
		victim := client.Config{Token: tlsconf.NewToken(tlsconf.KindIdentity, tlsconf.NewSecret().Fingerprint()).Text()}
		require.ErrorContains(s.t, call(s.t, s.ConnAs(victim, s.target), stopOurs), "the connection may have been intercepted")
	}),
	"05 hold mute connections": unprepared(func(s *scene) {
		for range 1100 {
			defer s.Dial(s.target, "client").Close()
		}
		s.servesPromptly()
	}),
	"06 greet slowly or often": unprepared(func(s *scene) {
		for range 5 {
			defer s.Handshake(s.target, "client", stranger(tlsconf.ProtocolGRPC)).Close()
		}
		slow := s.Dial(s.target, "client")
		s.servesPromptly()
		for _, b := range []byte{0x16, 3, 1} {
			_, _ = slow.Write([]byte{b})
			time.Sleep(time.Second)
		}
		_ = slow.SetDeadline(time.Now().Add(time.Millisecond))
		_, err := io.Copy(io.Discard, slow)
		require.NotErrorIs(s.t, err, os.ErrDeadlineExceeded)
	}),
	"07 leave requests unfinished": unprepared(func(s *scene) {
		before := memory()
		for calls, header := range map[int]int{4096: 0, 1: 1 << 20} {
			g := greedyOver(s.t, s.Handshake(s.target, "stranger", stranger(tlsconf.ProtocolGRPC)))
			for i := 0; i < calls && g.begin(musterv1grpc.SystemService_Stop_FullMethodName, header) == nil; i++ {
				_ = g.send(append(messageHead(1<<17), make([]byte, 1<<13)...), false)
				time.Sleep(time.Millisecond)
			}
			require.Less(s.t, memory()-before, 32<<20)
			began := time.Now()
			<-g.ended
			require.Less(s.t, time.Since(began), time.Second)
		}
	}),
	"08 guess tokens": unprepared(func(s *scene) {
		conn := s.ConnAs(client.Config{Token: tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint()).Text()}, s.target)
		for range 10 {
			require.Equal(s.t, unknown, Reason(call(s.t, conn, stopOurs)))
		}
		require.True(s.t, conn.WaitForStateChange(Within(s.t, time.Second), connectivity.Ready))
		require.Contains(s.t, alarmsOf(s.target), "refuses a stranger at client")
	}),
	"09 read metrics": by(Reader, "", func(s *scene, prometheus client.Config) {
		code, _ := get(s.t, s.Cluster, s.target, "/metrics")
		_, health := get(s.t, s.Cluster, s.target, "/healthz")
		require.Equal(s.t, "401 ok\n", fmt.Sprint(code, " ", health))
		for token, want := range map[string]int{"": 401, s.ann.Token: 403, prometheus.Token: 200} {
			require.Equal(s.t, want, s.https("GET", "/metrics", "Authorization", "Bearer "+token).StatusCode)
		}
	}),
	"10 post from another site": unprepared(func(s *scene) {
		response := s.https("POST", "/", "Sec-Fetch-Site", "cross-site")
		require.Equal(s.t, 403, response.StatusCode)
		require.Contains(s.t, response.Header.Get("Content-Security-Policy"), "frame-ancestors 'none'")
	}),
	"11 start a program as another user": unprepared(func(s *scene) {
		s.refuses(client.Config{Insecure: true}, unknown, program("evil"))
		require.ErrorContains(s.t, call(s.t, s.ConnAs(client.Config{Keys: tlsconf.NewKeyring(tlsconf.NewSecret())}, s.target), program("evil")), "muster login")
	}),
	"13 change or reach another team's world": func(s *scene) func() {
		eve := s.Identity("eve", Operator, "blue")
		victim := joinPeer(s.t, s.ClientAs(s.ann, "ann"), "chat", 0, address("tcp:hidden:1"))
		spy := joinPeer(s.t, s.ClientAs(eve, "eve"), "spy", 0, nil)
		return func() {
			s.refuses(eve, notFound, stopOurs, &musterv1.RestartRequest{World: "ours", All: true}, &musterv1.DeleteWorldRequest{World: "ours"},
				&musterv1.SignalRequest{World: "ours", Signal: 9}, &musterv1.ScheduleHostRequest{Host: "a"}, limitOurs, lowerOurs, holdOurs)
			s.refusesExec(eve, notFound)
			require.Equal(s.t, musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, requireBack(s.t, spy.post("chat[0].chat", "hello")).Reason)
			_, err := spy.Resolve(Within(s.t, time.Second/10), "chat[0]")
			require.ErrorIs(s.t, err, context.DeadlineExceeded)
			require.Empty(s.t, victim.allHeard())
		}
	},
	"14 take another team's name": func(s *scene) func() {
		eve, ann := s.Identity("eve", Operator, "blue"), s.ClientAs(s.ann, "ann")
		NewAgent("planned").JoinAs(s.t, s.Cluster, "b", s.ann)
		CreateWorld(s.t, ann, "ended", 1)
		StopWorld(s.t, ann, "ended")
		CreateGang(s.t, s.ClientAs(eve, "eve"), "free", 1, 1, nil)
		return func() {
			s.refuses(eve, notAllowed, program("ours"), program("planned"), program("ended"))
			require.Equal(s.t, musterv1.Status_STATUS_PENDING, s.Status("free"))
		}
	},
	"15 read another team's world": func(s *scene) func() {
		eve, ann := s.Identity("eve", Reader, "blue"), s.ClientAs(s.ann, "ann")
		CreateWorld(s.t, ann, "ended", 1)
		operation := StopWorld(s.t, ann, "ended")
		CreateGang(s.t, ann, "waits", 64, 8, nil)
		page, err := ann.Cluster().View(Soon(s.t), &musterv1.ViewRequest{PageSize: 1})
		require.NoError(s.t, err)
		epoch, _, _ := s.Leader().Node.System().Leading()
		return func() {
			s.refuses(eve, notFound, &musterv1.ViewStopRequest{Operation: operation}, &musterv1.ExplainRequest{World: "ours", Stale: true},
				&musterv1.HistoryRequest{World: "ended"}, &musterv1.WorldSupervisionRequest{World: "ours"}, &musterv1.HostsRequest{World: "ours"},
				&musterv1.RanksRequest{World: "ours"}, &musterv1.RanksRequest{World: "ended"}, &musterv1.RanksRequest{World: "free", Generation: 1})
			s.refuses(eve, notFound, &musterv1.LogsRequest{World: "ours"}, &musterv1.LogsRequest{World: "ended"}, &musterv1.DumpRequest{World: "ours"},
				&musterv1.LogsRequest{World: "other", Generation: 1})
			s.refuses(eve, notFound, &musterv1.StatsRequest{World: "ours"}, &musterv1.StatsRequest{World: "ended"},
				&musterv1.StatsRequest{World: "other", Generation: 1})
			s.refuses(eve, notAllowed, &musterv1.WatchRequest{Access: true}, &musterv1.TailsRequest{After: &musterv1.OutputRun{}})
			api := musterv1grpc.NewSystemServiceClient(s.ConnAs(eve, s.target))
			view, err := api.View(Soon(s.t), &musterv1.ViewRequest{PageToken: page.NextPageToken, IncludeEnded: true})
			require.NoError(s.t, err)
			require.Empty(s.t, view.Worlds)
			queue, err := api.Queue(Soon(s.t), &musterv1.QueueRequest{Worlds: []string{"waits"}})
			require.NoError(s.t, err)
			require.Empty(s.t, queue.Worlds)
			usage, err := api.Usage(Soon(s.t), &musterv1.UsageRequest{Team: "red", Stale: true})
			require.NoError(s.t, err)
			require.Empty(s.t, append(usage.Totals, usage.Days...))
			watch, err := api.Watch(Within(s.t, time.Second), &musterv1.WatchRequest{From: epoch})
			require.NoError(s.t, err)
			events, err := watch.Recv()
			require.NoError(s.t, err)
			require.Empty(s.t, events.Events)
		}
	},
	"16 invite beyond the own team": func(s *scene) func() {
		eve, token := s.Identity("eve", Operator, "blue"), tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint())
		require.NoError(s.t, call(s.t, s.ConnAs(eve, s.target), &musterv1.InviteRequest{Name: "boss", Grant: &musterv1.Grant{Role: Operator}, TokenHash: token.Hash()}))
		return func() {
			s.refuses(client.Config{Token: token.Text()}, notFound, stopOurs) // it is in her team
			s.refuses(eve, notAllowed, &musterv1.InviteRequest{Name: "spy", Grant: &musterv1.Grant{Role: HostRole, Team: "red"}}, &musterv1.InviteRequest{Name: "ann"},
				&musterv1.InviteRequest{Name: "ci", Certificate: "spiffe://corp/red/ci"})
		}
	},
	"17 manage the system": by(Operator, "blue", func(s *scene, eve client.Config) {
		s.refuses(eve, notAllowed, &musterv1.JoinRequest{World: "boss", Mode: musterv1.Mode_MODE_MANAGING_SYSTEM}, &musterv1.StopRequest{Everything: true},
			&musterv1.RemoveNodeRequest{}, &musterv1.RaftLogRequest{}, &musterv1.SetTeamRequest{Team: "blue"}, &musterv1.SetTeamRequest{Team: "red", Remove: true},
			&musterv1.TransferLeaderRequest{}, &musterv1.ReleaseAlarmRequest{}, &musterv1.RegisterNodeRequest{}, &musterv1.SecureRequest{Off: true})
	}),
	"18 fill the request table": func(s *scene) func() {
		eve, noise := s.Identity("eve", Operator, "blue"), &musterv1.StopRequest{Worlds: []string{"none"}}
		conn := s.ConnAs(eve, s.target)
		var flood sync.WaitGroup
		for range 520 {
			flood.Go(func() { _ = call(s.t, conn, noise) })
		}
		flood.Wait()
		return func() {
			s.refuses(eve, s.byRule(musterv1.Reason_REASON_FULL), noise)
			s.refuses(s.ann, s.byRule(0), noise)
		}
	},
	"19 change or read the job of another": func(s *scene) func() {
		waits := jobOf("later", "a")
		waits.Spec.After = []*musterv1.Dependency{{Name: "ours"}}
		_, err := s.ClientAs(s.ann, "ann").Cluster().SubmitJob(Soon(s.t), waits)
		require.NoError(s.t, err)
		eve, reader := s.Identity("eve", Operator, "blue"), s.Identity("rita", Reader, "")
		bob := s.Identity("bob", musterv1.Grant_ROLE_USER, "red")
		return func() {
			s.refuses(eve, notFound, stopOfJob("later"), &musterv1.TasksRequest{Job: "later"}, &musterv1.RoleAddressRequest{Job: "later", Role: "a"})
			s.refuses(eve, notAllowed, jobOf("later", "a"), program("later-a-0"))
			s.refuses(bob, notAllowed, stopOfJob("later"), jobOf("later", "a"))
			s.refuses(bob, notAllowed, requeueOf("ours"), requeueOf("later"), requeueOf("later-a-0"))
			s.refuses(eve, notFound, requeueOf("ours"))
			s.refuses(reader, notAllowed, requeueOf("ours"), requeueOf("later"))
			s.refuses(s.host.Pass(0), notAllowed, requeueOf("later"), requeueOf("later-a-0"), requeueOf("silent"))
			s.refuses(reader, notAllowed, stopOfJob("later"), jobOf("evil", "a"))
		}
	},
	"19 write or save as a reader": by(Reader, "", func(s *scene, eve client.Config) {
		s.refuses(eve, notAllowed, stopOurs, program("evil"), hostJoin("evil"), &musterv1.SaveStateRequest{Stale: true}, &musterv1.RestoreStateRequest{}, &musterv1.ListRequest{})
		s.refuses(eve, notAllowed, limitOurs, lowerOurs, holdOurs, execOurs, &musterv1.SetTeamRequest{Team: "red"})
		r, err := musterv1grpc.NewSystemServiceClient(s.ConnAs(eve, s.target)).Explain(Soon(s.t), &musterv1.ExplainRequest{World: "ours"})
		require.NoError(s.t, err)
		require.True(s.t, proto.Equal(&musterv1.SecretVariable{Name: "KEY"}, r.World.Spec.Exec.Secrets[0]))
	}),
	"19 change the world of a colleague as a user": by(musterv1.Grant_ROLE_USER, "red", func(s *scene, eve client.Config) {
		s.refuses(eve, notAllowed, stopOurs, limitOurs, program("ours"), hostJoin("evil"), &musterv1.RestartRequest{World: "ours"},
			&musterv1.SignalRequest{World: "ours", Signal: 15}, &musterv1.DeleteWorldRequest{World: "ours"}, &musterv1.JoinRequest{World: "ours"},
			&musterv1.ScheduleHostRequest{Host: "any"}, &musterv1.InviteRequest{Name: "eve"}, &musterv1.RevokeRequest{Name: "ann"},
			&musterv1.ListRequest{})
	}),
	"20 report the exit of another rank": func(s *scene) func() {
		pass := s.host.Pass(0)
		own := s.member(JoinWith(s.t, s.ClientAs(pass, "a"), client.MemberConfig{World: "ours", Pass: pass.Token}).Proc())
		confirm := &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Confirm{Confirm: &musterv1.Confirm{Proc: s.host.Member.Proc(), HighestOrder: 1}}}
		return func() {
			s.session(pass, own, musterv1.Reason_REASON_SUPERSEDED, exitOf(s.Proc("ours", 1)))
			s.session(pass, own, musterv1.Reason_REASON_SUPERSEDED, confirm)
		}
	},
	"21 be another rank or host": func(s *scene) func() {
		pass, host := s.host.Pass(0), s.member(s.host.Member.Proc())
		return func() {
			s.session(pass, host, notAllowed)
			s.session(pass, &musterv1.HelloMember{Proc: s.Proc("ours", 1).Proc, Nonce: host.Nonce}, notAllowed)
			s.refuses(pass, notAllowed, &musterv1.JoinRequest{World: "ours", Rank: 1, TakeOver: true}, &musterv1.JoinRequest{World: "new"}, hostJoin("a"), stopOurs)
			s.refuses(pass, notAllowed, append(readPool, limitOurs, lowerOurs, holdOurs, execOurs)...)
			s.refuses(client.Config{Token: strings.Replace(pass.Token, ".0.", ".1.", 1)}, unknown, &musterv1.StatusRequest{})
		}
	},
	"22 use a pass after its run": func(s *scene) func() {
		pass := s.host.Pass(0)
		require.NoError(s.t, call(s.t, s.Conn(s.target), &musterv1.RestartRequest{World: "ours", All: true}))
		s.AwaitStatus("ours", Live)
		return func() {
			require.ErrorContains(s.t, s.refuses(pass, unknown, &musterv1.ViewRequest{}), "that run is over")
			s.refuses(pass, unknown, requeueOf("ours"))
		}
	},
	"24 serve what another host has": func(s *scene) func() {
		eve, fresh := s.Identity("eve", HostRole, "blue"), s.Identity("fresh", HostRole, "blue")
		own, victim := s.member(NewAgent().JoinAs(s.t, s.Cluster, "evil", eve).Member.Proc()), s.member(s.host.Member.Proc())
		return func() {
			s.refuses(fresh, notAllowed, hostJoin("a"), hostJoin("evil"), hostJoin("new", "ours"), &musterv1.LeaveRequest{Proc: victim.Proc, Nonce: victim.Nonce})
			s.refuses(eve, notFound, &musterv1.LogsRequest{World: "ours"}, &musterv1.DumpRequest{World: "ours"})
			s.refuses(eve, notFound, &musterv1.StatsRequest{World: "ours"})
			s.refuses(eve, notAllowed, append(readPool, execOurs, &musterv1.TailsRequest{})...)
			s.session(eve, victim, notAllowed)
			s.session(eve, own, musterv1.Reason_REASON_SUPERSEDED, exitOf(s.Proc("ours", 0)))
		}
	},
	"25 continue after a revocation": func(s *scene) func() {
		var tokens []client.Config
		for i := range 8 {
			tokens = append(tokens, s.Identity(fmt.Sprint("eve", i), HostRole, ""))
		}
		i := -1
		return func() {
			i++
			conn := s.ConnAs(tokens[i], s.target)
			watch, err := musterv1grpc.NewSystemServiceClient(conn).Watch(Within(s.t, time.Second), &musterv1.WatchRequest{})
			require.NoError(s.t, err)
			_, err = watch.Recv()
			require.NoError(s.t, err)
			require.NoError(s.t, call(s.t, s.Conn(s.target), &musterv1.RevokeRequest{Name: fmt.Sprint("eve", i)}))
			require.Equal(s.t, unknown, Reason(call(s.t, conn, &musterv1.ViewRequest{Stale: true})))
			for err == nil {
				_, err = watch.Recv()
			}
			require.Equal(s.t, unknown, Reason(err))
		}
	},
	"26 use an invitation twice": func(s *scene) func() {
		invitation := s.Invite(&musterv1.InviteRequest{Name: "bob", Grant: &musterv1.Grant{Role: Operator}})
		s.Take(invitation)
		return func() {
			s.refuses(invitation, notAllowed, stopOurs, &musterv1.StatusRequest{})
			s.refuses(invitation, notAllowed, &musterv1.TakeRequest{TokenHash: make([]byte, 32), Machine: "evil"})
			require.Contains(s.t, alarmsOf(s.Leader()), "laptop at laptop has already used it")
		}
	},
	"27 name another caller or request": func(s *scene) func() {
		eve, request := s.Identity("eve", Operator, "blue"), &musterv1.StopRequest{Meta: &musterv1.RequestMeta{Id: Sixteen("ann")}, Worlds: []string{"none"}}
		s.refuses(s.ann, 0, request)
		root, _ := proto.Marshal(rootCaller)
		return func() {
			require.Equal(s.t, notAllowed, Reason(call(s.t, s.ConnAs(eve, s.target), stopOurs, "muster-caller-bin", string(root), "muster-forwarded", "n1")))
			s.refuses(eve, s.byRule(musterv1.Reason_REASON_REQUEST_ID_REUSED), request)
		}
	},
	"28 resume a session of TLS": unprepared(func(s *scene) {
		as := stranger(tlsconf.ProtocolGRPC)
		as.Own = &tls.Config{ClientSessionCache: tls.NewLRUClientSessionCache(1)}
		_, err := s.Handshake(s.target, "stranger", as).Read(make([]byte, 1)) // a ticket would come first
		require.NoError(s.t, err)
		_, found := as.Own.ClientSessionCache.Get(tlsconf.ServerName)
		require.False(s.t, found)
	}),
	"29 show a bad certificate or misspell a method": func(s *scene) func() {
		const uri = "spiffe://corp/ci"
		s.Invite(&musterv1.InviteRequest{Name: "ci", Grant: &musterv1.Grant{Role: Reader}, Certificate: uri})
		ca := filepath.Join(s.t.TempDir(), "ca.pem")
		require.NoError(s.t, os.WriteFile(ca, []byte(Secret.AuthorityPEM()), 0o600))
		pairs := map[*tlsconftest.Pair]musterv1.Reason{
			s.corp.Issue(s.t, time.Hour, uri): notAllowed, s.corp.Issue(s.t, time.Hour, uri, uri+"2"): unknown, s.corp.Issue(s.t, -time.Hour, uri): unknown,
			s.corp.Issue(s.t, time.Hour, "muster:root/ann"): unknown, tlsconftest.NewAuthority(s.t).Issue(s.t, time.Hour, uri): unknown,
		}
		return func() {
			for p, want := range pairs {
				s.refuses(client.Config{CertFile: p.CertFile, KeyFile: p.KeyFile, CAFile: ca}, want, stopOurs)
			}
			err := s.ConnAs(s.ann, s.target).Invoke(Soon(s.t), "muster.v1.SystemService/Stop", stopOurs, &musterv1.StopResponse{})
			require.Equal(s.t, codes.Unimplemented, status.Code(err))
		}
	},
	"30 use what a state file has": func(s *scene) func() {
		eve, copied := s.Identity("eve", Operator, "blue"), program("copy")
		file, err := fsm.Decode(bytes.NewReader(saved(s.t, s.Cluster)))
		require.NoError(s.t, err)
		copied.Spec.Exec.Secrets = append(copied.Spec.Exec.Secrets, file.SealedWith(Secret.Fingerprint())[0].Before)
		token, _ := tlsconf.ParseToken(s.ann.Token)
		hash := strings.ToLower(base32.HexEncoding.WithPadding(base32.NoPadding).EncodeToString(token.Hash()))
		withKey := hostJoin("a")
		withKey.Key = s.host.Config("a").Key
		return func() {
			s.refuses(client.Config{Token: string(token.Kind) + token.Fingerprint + hash}, unknown, stopOurs)
			s.refuses(eve, musterv1.Reason_REASON_INVALID, copied)
			s.refuses(eve, notAllowed, withKey)
		}
	},
	"31 bring back plain connections": func(s *scene) func() {
		s.replaceThird(nil, "it does not use TLS")
		return func() { s.refuses(client.Config{Insecure: true}, unknown, &musterv1.SecureRequest{Off: true}) }
	},
	"36 reach another's upload": reachUpload,
}

// greet greets the target as node n1. The welcome is nil if the connection ends without one.
func (s *scene) greet(conn net.Conn, purpose musterv1.PeerHello_Purpose) *musterv1.PeerWelcome {
	hello, _ := proto.Marshal(&musterv1.PeerHello{Purpose: purpose, Name: "n1", ServerId: "n1-00000000", ClusterId: s.target.Node.ClusterID()})
	_, _ = conn.Write(slices.Concat([]byte("MUSTERP1\x00\x00\x00"), []byte{byte(len(hello))}, hello))
	answer, _ := io.ReadAll(conn)
	if len(answer) == 0 {
		return nil
	}
	welcome := &musterv1.PeerWelcome{}
	require.NoError(s.t, proto.Unmarshal(answer[4:], welcome))
	return welcome
}

// replaceThird replaces the node that is no target by an empty one with other secrets. The leader
// must report it, and give it nothing.
func (s *scene) replaceThird(keys *tlsconf.Keyring, alarm string) {
	third := s.Members[(slices.Index(s.Members, s.Leader())+2)%3]
	s.Kill(third)
	third.Wipe()
	s.configure = func(cfg *node.Config) { cfg.Keys = keys }
	s.Start(third)
	s.Eventually(alarm, func() bool { return strings.Contains(alarmsOf(s.Leader()), alarm) })
	require.Error(s.t, call(s.t, s.ConnAs(Root, s.Leader()), &musterv1.RejoinNodeRequest{Node: third.Name}))
	require.Empty(s.t, third.Node.ClusterID())
	s.Kill(third)
}

func (s *scene) servesPromptly() {
	began := time.Now()
	require.NoError(s.t, call(s.t, s.ConnAs(s.ann, s.target), &musterv1.ViewRequest{}))
	require.Less(s.t, time.Since(began), 100*time.Millisecond)
}
