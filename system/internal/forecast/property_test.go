package forecast

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

var seeds = flag.Uint64("seeds", 60, "number of random pools")

// TestRun_LateStartsComeTrue: if each job uses its whole limit and grace, and none arrives, each
// world starts exactly at its late start. The cluster plans every second, as a leader does.
func TestRun_LateStartsComeTrue(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := drawPool(t, seed)
			f := p.forecast()
			require.False(t, f.Cut)

			hasHosts := map[string]bool{}
			for world := range p.starts {
				hasHosts[world] = len(p.World(world).Places) > 0
			}
			clear(p.starts)
			p.OnStop = func(string) { seen["stop"]++ }
			p.runUntilIdle()

			actual := map[string]time.Duration{}
			for world, starts := range p.starts {
				if !hasHosts[world] {
					actual[world] = time.Duration(starts[0] - f.NowNs)
					seen[world[:strings.IndexAny(world, "0123456789")]]++
				}
			}
			late := map[string]time.Duration{}
			for world, atNs := range f.late.startOfName {
				late[world] = time.Duration(atNs - f.NowNs)
			}
			assert.Equal(t, inOrder(actual), inOrder(late))
		})
	}
	for _, kind := range append(kinds, "stop") {
		assert.Equal(t, kind != "held", seen[kind] > 0, "some pool has started or stopped: %s", kind)
	}
}

// inOrder prints starts, so that a diff begins with the first wrong one.
func inOrder(starts map[string]time.Duration) (lines []string) {
	for world, wait := range starts {
		lines = append(lines, fmt.Sprintf("%016.9f %s", wait.Seconds(), world))
	}
	slices.Sort(lines)
	return lines
}

// kinds are those of the jobs in a random pool. The name of a job begins with its kind.
var kinds = []string{"plain", "plain", "plain", "requeued", "array", "roles", "dependent", "delayed", "held"}

// randomPool is a cluster with random settings, teams and jobs.
type randomPool struct {
	*cluster
	r     *rand.Rand
	hosts int
	quota int // the least of the teams' limits
	jobs  []string
}

// longestDelay bounds the dates and the settings of a random pool.
const longestDelay = 10 * time.Minute

func drawPool(t *testing.T, seed uint64) *randomPool {
	p := &randomPool{r: rand.New(rand.NewPCG(seed, 0))}
	settings := fsm.DefaultSettings()
	settings.ReserveAfterNs = int64(p.duration(2 * time.Minute))
	settings.MinRunNs = int64(p.duration(2 * time.Minute))
	settings.PromoteAfterNs = int64(p.duration(longestDelay))
	p.hosts = 2 + p.r.IntN(4)
	p.cluster = newCluster(t, p.hosts, settings)
	p.Interval, p.AheadMs = time.Second, p.r.Int64N(fsm.DayMs)
	p.quota = p.hosts * gpusPerHost
	if p.oneIn(2) {
		p.drawTeams()
	}
	for range 8 + p.r.IntN(12) {
		p.Run(p.duration(20 * time.Second))
		p.submitAny()
	}
	if p.oneIn(2) {
		p.drain("host0", p.duration(longestDelay), p.oneIn(2))
	}
	p.submit(p.world("ann", p.drawSpec("plain99"))) // so that the cluster has just planned
	return p
}

func (p *randomPool) oneIn(n int) bool { return p.r.IntN(n) == 0 }

// duration is at least a second. It has microseconds, so that unrelated things rarely coincide.
func (p *randomPool) duration(most time.Duration) time.Duration {
	return time.Second + time.Duration(p.r.Int64N(int64(most-time.Second))).Truncate(time.Microsecond)
}

func (p *randomPool) drawTeams() {
	p.quota = max(p.hosts*gpusPerHost/2, gpusPerHost)
	for _, team := range []string{"a", "b"} {
		limits := &musterv1.TeamLimits{Gpus: proto.Uint32(uint32(p.quota)), Weight: uint32(1 + p.r.IntN(3))}
		if p.oneIn(3) {
			limits.MaxGpusPerUser = limits.Gpus
		}
		p.SetTeam(team, limits)
		if team == "a" && limits.MaxGpusPerUser != nil {
			p.allow("ann", 2*p.quota, p.duration(longestDelay))
		}
	}
}

func (p *randomPool) drawSpec(name string) *musterv1.WorldSpec {
	s := spec(name, min(1<<p.r.IntN(4), p.quota), p.duration(4*time.Minute))
	s.Priority = -int32(p.r.IntN(4) / 3)
	s.Preemptible = p.oneIn(3)
	if p.oneIn(3) {
		s.Restart = &musterv1.RestartPolicy{MaxRestarts: 1, Ranks: musterv1.RestartPolicy_RANKS_ALL}
	}
	return s
}

// drawRoles returns two roles. The second one waits until the first is live or has completed.
func (p *randomPool) drawRoles(name string) *musterv1.JobSpec {
	job := &musterv1.JobSpec{Job: name}
	common := p.drawSpec("")
	for _, role := range []string{"first", "second"} {
		w := proto.CloneOf(common)
		w.Shape.Dims[0], w.TimeLimitNs = 1, int64(p.duration(4*time.Minute))
		job.Roles = append(job.Roles, &musterv1.RoleSpec{Name: role, World: w, Replicas: uint32(1 + p.r.IntN(2))})
	}
	until := []musterv1.RoleCondition_Until{musterv1.RoleCondition_UNTIL_LIVE, musterv1.RoleCondition_UNTIL_COMPLETED}
	job.Roles[1].After = []*musterv1.RoleCondition{{Role: "first", Until: until[p.r.IntN(2)]}}
	return job
}

func (p *randomPool) submitAny() {
	user := []string{"ann", "abe", "bob", "bea"}[p.r.IntN(4)]
	kind := kinds[p.r.IntN(len(kinds))]
	name := fmt.Sprint(kind, len(p.jobs))
	p.jobs = append(p.jobs, user[:1]+name)
	switch kind {
	case "plain":
		p.submit(p.world(user, p.drawSpec(name)))
	case "requeued":
		s := p.drawSpec(name)
		s.RequeueAtLimit = 1
		p.submit(p.world(user, s))
	case "array":
		p.submit(p.job(user, array(p.drawSpec(name), 2+p.r.IntN(5), p.r.IntN(3))))
	case "roles":
		p.submit(p.job(user, p.drawRoles(name)))
	case "dependent":
		job := jobOfOne(p.drawSpec(name))
		if other := p.jobs[p.r.IntN(len(p.jobs))]; other[0] == user[0] && other[1:] != name {
			how := p.r.IntN(3)
			job.After = []*musterv1.Dependency{{Name: other[1:], AnyEnd: how == 1, OnStart: how == 2}}
		}
		p.submit(p.job(user, job))
	case "delayed":
		p.submitDeferred(user, name, &musterv1.Deferral{BeginUnixMs: p.dateIn(p.duration(longestDelay))})
	case "held":
		p.submitDeferred(user, name, &musterv1.Deferral{Hold: &musterv1.Hold{}})
	}
}

func (p *randomPool) submitDeferred(user, name string, deferral *musterv1.Deferral) {
	if p.oneIn(2) {
		command := p.world(user, p.drawSpec(name))
		command.GetUpsertWorld().Deferral = deferral
		p.submit(command)
		return
	}
	command := p.job(user, array(p.drawSpec(name), 3, 0))
	command.GetSubmitJob().Deferral = deferral
	p.submit(command)
}

// runUntilIdle lets time pass until no world has run for so long that no further one will start.
func (p *randomPool) runUntilIdle() {
	for idle := time.Duration(0); idle <= longestDelay; idle += time.Minute {
		p.Run(time.Minute)
		for world := range p.starts {
			if p.Runs(world) {
				idle = 0
			}
		}
	}
}
