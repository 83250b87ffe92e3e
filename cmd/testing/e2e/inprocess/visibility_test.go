package inprocess

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// visibleScene is a privateScene in which the jobs are not private. The planted word is in all that
// they hide from other teams, also in their names. eve is a user of another team.
type visibleScene struct {
	*privateScene
	eve     *client.Cluster
	numbers map[string]uint64 // of the jobs, by their names without the word
}

func withVisibleScene(t *testing.T, test func(*testing.T, *visibleScene)) {
	withPrivateScene(t, func(t *testing.T, p *privateScene) {
		s, admin := &visibleScene{privateScene: p, numbers: map[string]uint64{}}, p.c.Client().Cluster()
		s.must(admin.SetGroupRule(Soon(t), &musterv1.SetGroupRuleRequest{Group: "audio", Role: musterv1.Grant_ROLE_USER, Team: "blue"}))
		login, err := admin.Vouch(Soon(t), &musterv1.VouchRequest{UnixUser: "una", Groups: []string{"audio"}, Machine: "a"})
		require.NoError(t, err)
		s.outsiders = map[string]client.Config{
			"user": s.c.Identity("eve", musterv1.Grant_ROLE_USER, "blue"), "operator": s.c.Identity("otto", Operator, "blue"),
			"reader": s.c.Identity("rita", Reader, "blue"), "Unix login": {Token: login.Token},
		}
		s.eve = s.c.ClientAs(s.outsiders["user"], "eve").Cluster()
		s.plant()
		s.setVisibility("pool")
		test(t, s)
	})
}

func (s *visibleScene) setVisibility(to string) {
	changes := []*musterv1.SettingChange{{Name: "visibility", List: to}}
	s.must(s.c.Client().Cluster().Set(Soon(s.t), &musterv1.SetRequest{Changes: changes}))
}

// world submits a world with the word in its name. edit may be nil.
func (s *visibleScene) world(as *client.Client, name string, edit func(*musterv1.UpsertWorldRequest)) {
	q := &musterv1.UpsertWorldRequest{Spec: s.spec(planted + name), Labels: privateLabels()}
	q.Spec.Private, q.Spec.Upload, q.Spec.TimeLimitNs = false, nil, int64(time.Hour)
	if edit != nil {
		edit(q)
	}
	answer, err := as.Cluster().UpsertWorld(Soon(s.t), q)
	require.NoError(s.t, err)
	s.numbers[name] = answer.Generation
}

// jobOfRoles is like world, for a job whose roles have the word in their names too.
func (s *visibleScene) jobOfRoles(name string, roles []string, edit func(*musterv1.SubmitJobRequest)) {
	q := s.job(planted+name, roles...)
	for _, role := range q.Spec.Roles {
		role.Name, role.World.Private, role.World.TimeLimitNs = planted+role.Name, false, int64(time.Hour)
	}
	edit(q)
	answer, err := s.ann.Cluster().SubmitJob(Soon(s.t), q)
	require.NoError(s.t, err)
	s.numbers[name] = answer.Generation
}

// plant submits jobs of each kind, in each state.
func (s *visibleScene) plant() {
	hold := &musterv1.Deferral{Hold: &musterv1.Hold{Reason: planted}}
	nowhere := []*musterv1.Label{{Key: planted, Value: planted}}
	array := &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 4}}, AtOnce: 2}
	s.world(s.ann, "runs", nil)
	s.world(s.c.Client(), "ofAdmin", nil)
	s.world(s.ann, "private", func(q *musterv1.UpsertWorldRequest) { q.Spec.Private = true })
	for _, name := range []string{"crashed", "deleted"} {
		s.world(s.ann, name, nil)
		s.rank(planted + name).Exited(&musterv1.Exit{Code: 3, LastLines: planted + "\n", Failure: planted})
		s.c.AwaitStatus(planted+name, musterv1.Status_STATUS_FAILED)
	}
	s.must(s.ann.Cluster().DeleteWorld(Soon(s.t), &musterv1.DeleteWorldRequest{World: planted + "deleted"}))
	s.world(s.ann, "held", func(q *musterv1.UpsertWorldRequest) { q.Deferral = hold })
	s.world(s.ann, "unfit", func(q *musterv1.UpsertWorldRequest) { q.Spec.On = nowhere })
	s.jobOfRoles("sweep", []string{"a"}, func(q *musterv1.SubmitJobRequest) { q.Spec.Array = array })
	s.jobOfRoles("heldSweep", []string{"a"}, func(q *musterv1.SubmitJobRequest) { q.Spec.Array, q.Deferral = array, hold })
	s.jobOfRoles("unfitRoles", []string{"a", "b"}, func(q *musterv1.SubmitJobRequest) { q.Spec.Roles[1].World.On = nowhere })
	s.jobOfRoles("dependent", []string{"a"}, func(q *musterv1.SubmitJobRequest) {
		q.Spec.After = []*musterv1.Dependency{{Name: planted + "runs"}}
	})
	s.world(s.ann, "large", func(q *musterv1.UpsertWorldRequest) { q.Spec.Shape.Dims[0] = 14 })
	s.c.AwaitStatus(planted+"runs", Live)
	s.write(s.t, s.rank(planted+"runs"), planted+"\n")
}

// requests returns values for requests that ask for all that a listing has, and for each job by
// its number. They lack the word, which an error would quote.
func (s *visibleScene) requests() []map[string]any {
	wishes := map[string]any{
		"with_pool": true, "forecast": true, "overview": true, "timeline": &musterv1.TimelineRequest{}, "with_tasks": true,
		"include_ended": true, "ended_within_ns": int64(time.Hour), "from": s.from,
	}
	all := []map[string]any{wishes}
	with := func(more map[string]any) {
		maps.Insert(more, maps.All(wishes))
		all = append(all, more)
	}
	with(map[string]any{"brief": true, "fold_arrays": true, "page_size": uint32(1)})
	for _, number := range append(slices.Collect(maps.Values(s.numbers)), s.c.World(planted+"sweep-0").Generation) {
		name := fmt.Sprint(number)
		with(map[string]any{"generations": number, "generation": number, "name": name, "world": name, "job": name})
	}
	return all
}

func (s *visibleScene) list(q *musterv1.ListJobsRequest) map[uint64]*musterv1.JobSummary {
	q.EndedWithinNs = int64(time.Hour)
	answer, err := s.eve.ListJobs(Soon(s.t), q)
	require.NoError(s.t, err)
	jobs := map[uint64]*musterv1.JobSummary{}
	for _, job := range answer.Jobs {
		jobs[job.Generation] = job
	}
	return jobs
}

func TestVisibility_NoRouteShowsAPlantedWord(t *testing.T) {
	withVisibleScene(t, func(t *testing.T, s *visibleScene) {
		methods := slices.Concat(readingMethods, otherMethods)
		require.ElementsMatch(t, slices.Collect(maps.Keys(methodsOfAPI())), methods, "add the method to the search for planted words")
		search := func(when string) {
			s.c.Eventually("a forecast", func() bool {
				return s.list(&musterv1.ListJobsRequest{WithPool: true, Forecast: true})[s.numbers["dependent"]].Forecast != nil
			})
			s.c.RequireConverged()
			for who, as := range s.outsiders {
				require.Empty(t, s.find(as, readingMethods, s.requests()), "%s, the %s", when, who)
			}
			found := s.find(s.owner, []string{"ListJobs", "FindJob", "Queue", "Hosts", "Watch"}, s.requests())
			require.Len(t, found, 2*5, "%s, the owner", when)
		}
		search("at first")
		s.must(s.c.Client().Cluster().RestoreState(Soon(t), bytes.NewReader(saved(t, s.c)), false))
		s.from = s.c.View().Number - 1
		s.world(s.ann, "later", nil)
		search("after a restore")
		for who, as := range s.outsiders {
			require.Empty(t, s.find(as, otherMethods, s.requests()), who)
		}
	})
}

func TestVisibility_ListingsHaveAllJobs(t *testing.T) {
	withVisibleScene(t, func(t *testing.T, s *visibleScene) {
		jobs := s.list(&musterv1.ListJobsRequest{WithPool: true})
		for name, number := range s.numbers {
			require.True(t, jobs[number].GetRedacted(), name)
		}
		require.Equal(t, "root", jobs[s.numbers["ofAdmin"]].Owner)
		require.Equal(t, "a", jobs[s.numbers["runs"]].Hosts)
		require.Equal(t, "is held by its owner", jobs[s.numbers["held"]].Reason)
		require.Equal(t, "waits for another job", jobs[s.numbers["dependent"]].Reason)
		require.Zero(t, jobs[s.numbers["crashed"]].ExitCode)
		require.Len(t, s.list(&musterv1.ListJobsRequest{WithPool: true, Owner: "root"}), 1)

		queueRequest := &musterv1.QueueRequest{WithPool: true, Overview: true, Timeline: &musterv1.TimelineRequest{}}
		s.c.Eventually("rows and bars of other teams", func() bool {
			queue, err := s.eve.Queue(Soon(t), queueRequest)
			require.NoError(t, err)
			hasBars := slices.ContainsFunc(queue.Timeline.GetRows(), func(r *musterv1.Timeline_Row) bool {
				return slices.ContainsFunc(r.Bars, (*musterv1.TimelineBar).GetRedacted)
			})
			return hasBars && len(queue.Worlds) == int(queue.Total) && len(queue.Worlds) > 0 && len(queue.Deferred) > 0
		})
		hosts, err := s.eve.Hosts(Soon(t), &musterv1.HostsRequest{WithPool: true})
		require.NoError(t, err)
		isOfSweep := func(p *musterv1.HostedPlace) bool { return p.JobGeneration == s.numbers["sweep"] && p.Owner == "ann" }
		require.True(t, slices.ContainsFunc(hosts.Hosts[0].Places, isOfSweep))
	})
}

func TestVisibility_HidesTheIndexesOfTasks(t *testing.T) {
	withVisibleScene(t, func(t *testing.T, s *visibleScene) {
		q := &musterv1.ListJobsRequest{WithPool: true, Generations: []uint64{s.c.World(planted + "sweep-1").Generation}}
		own, err := s.ann.Cluster().ListJobs(Soon(t), q)
		require.NoError(t, err)
		require.Len(t, own.Tasks, 1)
		other, err := s.eve.ListJobs(Soon(t), q)
		require.NoError(t, err)
		require.Empty(t, other.Tasks)
	})
}

func TestVisibility_OnlyOnRequestAndWithTheSetting(t *testing.T) {
	withVisibleScene(t, func(t *testing.T, s *visibleScene) {
		requireSeesNone := func(withPool bool) {
			require.Empty(t, s.list(&musterv1.ListJobsRequest{WithPool: withPool}))
			queue, err := s.eve.Queue(Soon(t), &musterv1.QueueRequest{WithPool: withPool, Overview: true})
			require.NoError(t, err)
			require.Empty(t, slices.Concat(queue.Worlds, queue.Deferred))
			hosts, err := s.eve.Hosts(Soon(t), &musterv1.HostsRequest{WithPool: withPool})
			require.NoError(t, err)
			require.Empty(t, hosts.Hosts[0].Places)
		}
		requireSeesNone(false)
		rank := s.c.ClientAs(client.Config{Token: s.rank("public").Order.Pass}, "a").Cluster()
		own, err := rank.ListJobs(Soon(t), &musterv1.ListJobsRequest{WithPool: true})
		require.NoError(t, err)
		require.Len(t, own.Jobs, 1, "a rank sees only its own job")
		s.setVisibility("team")
		requireSeesNone(true)
	})
}

func TestVisibility_NoFilterConfirmsAGuess(t *testing.T) {
	withVisibleScene(t, func(t *testing.T, s *visibleScene) {
		for _, q := range []*musterv1.ListJobsRequest{
			{Patterns: []string{planted + "runs", planted + "sweep"}}, {Patterns: []string{"x*"}}, {Labels: privateLabels()}, {OnlyTroubled: true},
		} {
			q.WithPool = true
			require.Empty(t, s.list(q), "%v", q)
		}
		queue, err := s.eve.Queue(Soon(t), &musterv1.QueueRequest{WithPool: true, Overview: true, Worlds: []string{planted + "unfit", planted + "held"}})
		require.NoError(t, err)
		require.Empty(t, slices.Concat(queue.Worlds, queue.Deferred))
		_, err = s.eve.Hosts(Soon(t), &musterv1.HostsRequest{WithPool: true, World: planted + "runs"})
		require.Equal(t, musterv1.Reason_REASON_NOT_FOUND, Reason(err))
	})
}
