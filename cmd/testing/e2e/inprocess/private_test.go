package inprocess

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// planted is in everything that a private job keeps from its team.
const planted = "xyzzy"

// privateScene is a pool with one host, on which ann of team red runs private jobs. It is also that
// host, and the receiver of all webhooks.
type privateScene struct {
	*writer
	t         *testing.T
	c         *Cluster
	owner     client.Config
	ann       *client.Client
	outsiders map[string]client.Config
	upload    frozen
	ranks     sync.Map // the latest *client.Rank of each world
	posts     sync.Map // the keys are the bodies of webhooks
	targets   []map[string]any
	from      uint64 // where watches begin
	// isPersonal gives ann's jobs an environment instead of making them private.
	isPersonal bool
}

func withPrivateScene(t *testing.T, test func(*testing.T, *privateScene)) {
	s := &privateScene{writer: &writer{Agent: NewAgent()}, upload: freeze(t, planted, 1)}
	Bubble(t, func(cfg *node.Config) { cfg.Poster = s }, func(t *testing.T, c *Cluster) {
		const user = musterv1.Grant_ROLE_USER
		s.t, s.c, s.owner, s.from = t, c, c.Identity("ann", user, "red"), c.View().Number
		s.ann = c.ClientAs(s.owner, "ann")
		s.Start = func(r *client.Rank) bool {
			s.ranks.Store(r.Order.Proc.World, r)
			return r.Order.Proc.World != "refused"
		}
		cfg := s.Config("a")
		cfg.Host, cfg.Usage, cfg.Offer.Slots = s, s.usage, 16
		cfg.Offer.Features = []string{"environment", "error-file", "exec", "log-file", "private", "script", "unprivileged", "upload"}
		s.Member = JoinWith(t, c.ClientAt("a"), cfg)
		notify := []*musterv1.SettingChange{{Name: "notify", Text: "https://all/"}}
		s.must(c.Client().Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: notify}))
		require.NoError(t, s.upload.upload(t, s.ann))
		c.LiveGang(t, s.ann, "public", 1, 1, nil)
		s.outsiders = map[string]client.Config{
			"colleague": c.Identity("bob", user, "red"), "operator": c.Identity("olga", Operator, "red"),
			"viewer": c.Identity("vera", Reader, ""), "rank": {Token: s.rank("public").Order.Pass},
		}
		test(t, s)
	})
}

func (s *privateScene) must(_ any, err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

func (s *privateScene) RoundTrip(q *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(q.Body)
	s.posts.Store(string(body), nil)
	return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody, Request: q}, err
}

func (s *privateScene) Query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	if q.Dump {
		return &musterv1.HostOutput{Dump: &musterv1.RankDump{Processes: []*musterv1.RankDump_Process{{Stack: s.text(q.Run.Order)}}}}, nil
	}
	return s.writer.Query(ctx, q)
}

func (s *privateScene) Exec(context.Context, *client.Command) *musterv1.ExecExit {
	return &musterv1.ExecExit{Code: 1, Failure: planted}
}

func (s *privateScene) usage() *musterv1.HostUsage {
	r, ok := s.ranks.Load("runs")
	if !ok {
		return nil
	}
	order, one := r.(*client.Rank).Number, []uint64{1}
	return &musterv1.HostUsage{Worlds: []*musterv1.HostUsage_World{{
		World: "runs", Orders: []uint64{order}, MemoryBytes: one, PeakMemoryBytes: one, CpuNs: one,
		Standbys: []*musterv1.Standby{{Note: planted, ColdReason: planted}},
		Hangs:    []*musterv1.HostUsage_Hang{{Order: order, Path: []byte(planted)}},
	}}}
}

func (s *privateScene) spec(world string) *musterv1.WorldSpec {
	if s.isPersonal {
		return &musterv1.WorldSpec{
			World: world, Shape: &musterv1.Shape{Dims: []uint32{1}}, Upload: &musterv1.Upload{Hash: s.upload.Hash},
			Environment: &musterv1.Environment{Variables: []byte("B=" + planted + "\x00")},
			Exec:        &musterv1.Exec{Program: planted, Args: []string{planted}, Variables: []*musterv1.Label{{Key: "A", Value: planted}}},
		}
	}
	return &musterv1.WorldSpec{
		World: world, Private: true, Shape: &musterv1.Shape{Dims: []uint32{1}}, LogFile: planted + "%x%a", Notify: "https://" + planted + "/",
		ErrorFile: planted + "%x%a.err", Upload: &musterv1.Upload{Hash: s.upload.Hash}, Exec: &musterv1.Exec{
			Program: planted, Args: []string{planted}, WorkingDirectory: "/" + planted, Variables: []*musterv1.Label{{Key: "A", Value: planted}},
		},
	}
}

// privateLabels returns the labels for the options --account and --comment of sbatch.
func privateLabels() []*musterv1.Label {
	return []*musterv1.Label{{Key: slurm.LabelAccount, Value: planted}, {Key: slurm.LabelComment, Value: planted}}
}

// labels returns those that the team may not read.
func (s *privateScene) labels() []*musterv1.Label {
	if s.isPersonal {
		return nil
	}
	return privateLabels()
}

func (s *privateScene) job(name string, roles ...string) *musterv1.SubmitJobRequest {
	spec := &musterv1.JobSpec{Job: name}
	for _, role := range roles {
		spec.Roles = append(spec.Roles, &musterv1.RoleSpec{Name: role, World: s.spec(""), Labels: s.labels()})
		last := spec.Roles[len(spec.Roles)-1].World
		spec.Environment, last.Environment = last.Environment, nil
	}
	return &musterv1.SubmitJobRequest{Spec: spec}
}

// rank waits for the run of a world.
func (s *privateScene) rank(world string) (r *client.Rank) {
	s.c.Eventually("a rank of "+world, func() bool {
		found, _ := s.ranks.Load(world)
		r, _ = found.(*client.Rank)
		return r != nil
	})
	return r
}

// start returns the rank of a new world, which has written the word.
func (s *privateScene) start(spec *musterv1.WorldSpec) *client.Rank {
	s.must(s.ann.Cluster().UpsertWorld(Soon(s.t), &musterv1.UpsertWorldRequest{Spec: spec, Labels: s.labels()}))
	s.c.AwaitStatus(spec.World, Live)
	s.write(s.t, s.rank(spec.World), planted+"\n")
	return s.rank(spec.World)
}

// aimAt adds requests about worlds or jobs to the search: by name, by generation and by cursor.
func (s *privateScene) aimAt(names ...string) {
	for _, name := range names {
		w := s.c.World(name)
		cursor, _ := proto.Marshal(&musterv1.LogsCursor{Generation: w.GetGeneration()})
		for _, values := range []map[string]any{
			{"cursor": cursor},
			{"generation": w.GetGeneration(), "one_rank": true, "around_failure": true, "stale": true},
		} {
			maps.Copy(values, map[string]any{"world": name, "job": name, "name": name, "all": true, "operation": w.GetStop()})
			s.targets = append(s.targets, values)
		}
	}
}

// search requires that no outsider finds the word, and that the owner does by some methods.
func (s *privateScene) search(when, ownerFinds string) {
	s.t.Helper()
	time.Sleep(2 * time.Second) // for reports and webhooks
	s.c.RequireConverged()
	targets := append(slices.Clip(s.targets), map[string]any{"include_ended": true, "ended_within_ns": int64(time.Hour), "from": s.from})
	for who, as := range s.outsiders {
		require.Empty(s.t, s.find(as, readingMethods, targets), "%s, the %s", when, who)
	}
	require.ElementsMatch(s.t, slices.Repeat(strings.Fields(ownerFinds), 2), s.find(s.owner, readingMethods, targets), when)
	_, metrics := get(s.t, s.c, s.c.Leader(), "/metrics")
	require.Contains(s.t, metrics, `world="public"`)
	require.NotContains(s.t, metrics, planted, when)
	require.Equal(s.t, s.isPersonal, strings.Contains(s.webhooks(), planted), "%s, the administrators' receiver", when)
}

func (s *privateScene) find(as client.Config, methods []string, targets []map[string]any) []string {
	searcher := newSearcher(s.t, s.c, as)
	defer searcher.close()
	return searcher.find(methods, targets)
}

func (s *privateScene) webhooks() (all string) {
	for body := range s.posts.Range {
		all += body.(string)
	}
	return all
}

// plant lets private jobs say the word in each way that they have.
func (s *privateScene) plant() {
	t, ann, crash := s.t, s.ann.Cluster(), &musterv1.Exit{Code: 3, LastLines: planted + "\n"}
	restarts := s.spec("runs")
	restarts.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 3}
	restarts.Hang = &musterv1.HangPolicy{AfterNs: int64(time.Second), Restart: true}
	first := s.start(restarts)
	first.ReportProgress(client.Progress{Since: time.Now(), Unreadable: planted, Stall: &musterv1.Stall{Stack: planted}})
	s.c.Eventually("a restart", func() bool { return s.rank("runs") != first && s.c.Status("runs") == Live })
	s.write(t, s.rank("runs"), planted+"\n")
	s.rank("runs").LogFileFailed(planted)
	runExec(t, s.ann, execOf("runs", 0, planted))

	keeps := s.spec("actor")
	keeps.OnFailure, keeps.Timeouts = musterv1.FailurePolicy_FAILURE_POLICY_KEEP, &musterv1.Timeouts{EvictionNs: -1}
	require.NoError(t, s.start(keeps).ReportFailure("learner", errors.New(planted)))
	s.start(s.spec("crashed")).Exited(crash)
	pass := s.start(s.spec("member")).Order.Pass
	member := JoinWith(t, s.c.ClientAs(client.Config{Token: pass}, "a"), client.MemberConfig{World: "member", Pass: pass})
	require.NoError(t, member.Fail(Soon(t), errors.New(planted)))

	array, after := s.job("sweep", "main"), s.job("after", "main")
	array.Spec.Array, after.Spec.After = &musterv1.Array{Ranges: []*musterv1.Array_Range{{}}}, []*musterv1.Dependency{{Name: "sweep"}}
	after.Spec.Roles[0].World = program("").Spec // a public job quotes why its dependency has failed
	after.Spec.Roles[0].Labels, after.Spec.Environment = nil, nil
	for _, q := range []*musterv1.SubmitJobRequest{array, after, s.job("rl", "a", "b")} {
		s.must(ann.SubmitJob(Soon(t), q))
	}
	s.rank("sweep-0").Exited(&musterv1.Exit{Code: 1, Failure: planted})
	s.rank("rl-a-0").Exited(crash)

	s.must(ann.UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: s.spec("refused")}))
	s.rank("refused").CannotStart(fmt.Errorf("%w: %s", client.ErrUnwell, planted))
	s.c.Eventually("a host that is set aside", func() bool { return s.c.Host("a").Unwell != "" })
	s.aimAt("runs", "actor", "crashed", "sweep", "rl", "rl-a-0")
}

func TestPrivate_OnlyTheOwnerFindsAPlantedWord(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		const ofWorlds = "View WorldSupervision Logs Dump History Explain ListJobs FindJob DownloadArchive"
		admin := s.c.Client().Cluster()
		s.plant()
		s.search("at first", ofWorlds+" Jobs")
		for _, text := range []string{"exited with code 3", "has made no progress", "a private command", "actor learner", "is set aside"} {
			require.Contains(t, s.webhooks(), text)
		}

		s.Member.SetUnwell(nil)
		s.must(admin.ChangeJob(Soon(t), &musterv1.ChangeJobRequest{
			Job: "sweep", Change: &musterv1.ChangeJobRequest_Delete_{Delete: &musterv1.ChangeJobRequest_Delete{}},
		}))
		s.must(admin.DeleteWorld(Soon(t), &musterv1.DeleteWorldRequest{World: "member"}))
		for _, name := range []string{"crashed", "member", "sweep"} {
			s.must(s.c.ClientAs(s.outsiders["operator"], "olga").Cluster().UpsertWorld(Soon(t), program(name)))
		}
		s.c.ReplaceLeader()
		s.search("with reused names under another leader", ofWorlds+" Jobs")

		s.must(admin.RestoreState(Soon(t), bytes.NewReader(saved(t, s.c)), false))
		s.from = s.c.View().Number
		s.search("after a restore", ofWorlds+" Jobs")
		past := []map[string]any{{"patterns": "member", "ended_within_ns": int64(time.Hour)}}
		require.NotEmpty(t, s.find(s.owner, []string{"ListJobs"}, past), "the history keeps the command for the owner")

		changes := []map[string]any{
			{"world": "runs", "name": "runs", "worlds": "actor", "signal": uint32(10), "all": true, "start": execOf("runs", 0, "env"),
				"spec": program("runs").Spec, "job": "rl", "again": &musterv1.ChangeJobRequest_Again{}},
			{"world": "rl-a-0", "spec": s.job("rl", "a").Spec, "job": "rl", "stop": &musterv1.ChangeJobRequest_Stop{}},
		}
		require.NotEmpty(t, s.find(s.owner, []string{"Exec"}, changes))
		for who, as := range s.outsiders {
			require.Empty(t, s.find(as, otherMethods, changes), who)
		}

		token := s.c.Identity("ann", musterv1.Grant_ROLE_USER, "red") // any operator of the team can get one
		require.Empty(t, s.find(token, readingMethods, append(past, s.targets...)), "a new token with the owner's name")
	})
}

func TestPersonal_OnlyTheOwnerFindsAPlantedWord(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		const ownerFinds = "View WorldSupervision Logs Dump Watch History Explain ListJobs FindJob DownloadArchive Jobs"
		s.isPersonal = true
		admin := s.c.Client().Cluster()
		s.plant()
		s.search("at first", ownerFinds)

		s.Member.SetUnwell(nil)
		s.must(admin.DeleteWorld(Soon(t), &musterv1.DeleteWorldRequest{World: "member"}))
		for _, name := range []string{"crashed", "member"} {
			s.must(s.c.ClientAs(s.outsiders["operator"], "olga").Cluster().UpsertWorld(Soon(t), program(name)))
		}
		s.c.ReplaceLeader()
		s.search("with reused names under another leader", ownerFinds)

		changes := []map[string]any{
			{"world": "runs", "name": "runs", "worlds": "actor", "signal": uint32(10), "all": true, "start": execOf("runs", 0, "env"),
				"spec": program("runs").Spec, "job": "rl", "again": &musterv1.ChangeJobRequest_Again{}},
			{"spec": &musterv1.WorldSpec{World: "actor"}, "labels_only": true, "labels": (&musterv1.Label{Key: "k"}).ProtoReflect()},
		}
		for who, as := range s.outsiders {
			require.Empty(t, s.find(as, otherMethods, changes), who)
		}
		s.must(admin.SetTeam(Soon(t), &musterv1.SetTeamRequest{Team: "red", Limits: &musterv1.TeamLimits{ShareOutput: true}}))
		require.NotEmpty(t, s.find(s.outsiders["colleague"], []string{"Logs"}, s.targets))
		require.Empty(t, s.find(s.outsiders["viewer"], readingMethods, s.targets), "a reader without a team")

		token := s.c.Identity("ann", musterv1.Grant_ROLE_USER, "red") // any operator of the team can get one
		s.must(admin.SetTeam(Soon(t), &musterv1.SetTeamRequest{Team: "red", Remove: true}))
		require.Empty(t, s.find(token, readingMethods, s.targets), "a new token with the owner's name")
	})
}

func TestPrivate_NoFilterConfirmsAComment(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		public := program("open")
		public.Labels = privateLabels()
		s.must(s.ann.Cluster().UpsertWorld(Soon(t), public))
		s.must(s.ann.Cluster().SubmitJob(Soon(t), s.job("rl", "a")))
		s.start(s.spec("w"))
		s.start(s.spec("past"))
		for _, name := range []string{"past", "open"} {
			s.rank(name).Exited(&musterv1.Exit{Code: 1})
			s.c.AwaitStatus(name, musterv1.Status_STATUS_FAILED)
		}
		retention := []*musterv1.SettingChange{{Name: "retention", Value: int64(time.Second)}}
		s.must(s.c.Client().Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: retention}))
		s.c.Eventually("only the history has them", func() bool { return s.c.World("past") == nil && s.c.World("open") == nil })
		requireFinds := func(cl *client.Client, jobs, worlds, labelsOfPast int) {
			t.Helper()
			list, err := cl.Cluster().ListJobs(Soon(t), &musterv1.ListJobsRequest{Labels: privateLabels(), EndedWithinNs: int64(time.Hour)})
			require.NoError(t, err)
			require.Len(t, list.Jobs, jobs)
			view, err := cl.Cluster().View(Soon(t), &musterv1.ViewRequest{WorldLabels: privateLabels()})
			require.NoError(t, err)
			require.Len(t, view.Worlds, worlds)
			for name, labels := range map[string]int{"past": labelsOfPast, "open": 2} {
				explained, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: name})
				require.NoError(t, err)
				require.Len(t, explained.World.Labels, labels, name)
			}
		}
		requireFinds(s.ann, 4, 2, 2)
		requireFinds(s.c.ClientAs(s.outsiders["colleague"], "bob"), 1, 0, 0)
	})
}

func TestPrivate_WhoMayAct(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		admin, olga := s.c.Client(), s.c.ConnAs(s.outsiders["operator"], s.c.Leader())
		rank := s.start(s.spec("w"))
		s.must(s.ann.Cluster().SubmitJob(Soon(t), s.job("rl", "a", "b")))
		refused := func(requests ...proto.Message) {
			t.Helper()
			for _, q := range requests {
				err := call(t, olga, q)
				require.Equal(t, notAllowed, Reason(err), "%v", q)
				require.ErrorContains(t, err, "private")
			}
		}
		// Right and wrong guesses of a spec get the same refusal.
		refused(&musterv1.UpsertWorldRequest{Spec: s.spec("w")}, program("w"), s.job("rl", "a", "b"), s.job("rl", "a"),
			&musterv1.RestartRequest{World: "w", All: true, Exec: &musterv1.Exec{Program: "env"}},
			&musterv1.ChangeJobRequest{Job: "rl", Change: &musterv1.ChangeJobRequest_Again_{Again: &musterv1.ChangeJobRequest_Again{}}})
		labels := []*musterv1.Label{{Key: "seen", Value: "yes"}}
		require.NoError(t, call(t, olga, &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "w"}, Labels: labels, LabelsOnly: true}))
		s.must(s.ann.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: s.spec("w")}))

		_, err := s.c.ClientAs(s.outsiders["operator"], "olga").Cluster().Exec(Soon(t), execOf("w", 0, "env"))
		require.ErrorContains(t, err, "it is private; ask its owner ann")
		runExec(t, admin, execOf("w", 0, "env"))
		for _, cl := range []*client.Client{admin, s.c.ClientAs(client.Config{Token: rank.Order.Pass}, "a")} {
			requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, planted+"\n")
		}
		peer, methods := client.Config{Token: s.rank("rl-a-0").Order.Pass}, []string{"Jobs", "Explain"}
		require.Len(t, s.find(peer, methods, []map[string]any{{"job": "rl", "world": "rl-b-0"}}), 4, "a rank reads its own job")

		require.NoError(t, call(t, olga, &musterv1.StopRequest{Worlds: []string{"w"}}))
		s.c.AwaitStatus("w", musterv1.Status_STATUS_STOPPED)
		allow := func(list string) {
			s.must(admin.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "notify-allow", List: list}}}))
		}
		allow("all") // only the cluster's receiver; a refusal for that reason would name the world's
		refused(&musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "w"}, Again: true})
		allow("all," + planted)
		s.must(admin.Cluster().RunAgain(Soon(t), "w"))
		refused(&musterv1.LogsRequest{World: "w"})
		refused(&musterv1.StatsRequest{World: "w"})
		s.must(s.ann.Cluster().Stats(Soon(t), &musterv1.StatsRequest{World: "w"}))
		s.must(s.ann.Cluster().Logs(Soon(t), &musterv1.LogsRequest{World: "w"}))

		mixed := s.job("mixed", "a", "b")
		mixed.Spec.Roles[0].World.Private = false
		_, err = s.ann.Cluster().SubmitJob(Soon(t), mixed)
		require.ErrorContains(t, err, "make the whole job private")
	})
}

func TestPrivate_OpenClusterRefuses(t *testing.T) {
	OneNode(t, Open, func(t *testing.T, c *Cluster) {
		q := program("w")
		q.Spec.Private = true
		_, err := c.Client().Cluster().UpsertWorld(Soon(t), q)
		require.ErrorContains(t, err, "an open cluster cannot keep a job private")
		q.Spec.World = ""
		job := &musterv1.JobSpec{Job: "j", Roles: []*musterv1.RoleSpec{{Name: "a", World: q.Spec}}}
		_, err = c.Client().Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: job})
		require.ErrorContains(t, err, "an open cluster cannot keep a job private")
	})
}
