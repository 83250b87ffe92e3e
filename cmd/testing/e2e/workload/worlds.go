package workload

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

const (
	// jobPrefix begins the names of worlds with programs.
	jobPrefix = "job-"
	// ownerPatience is how long an owner waits for an answer.
	ownerPatience = 5 * time.Second
	// enoughJobs is the number of living worlds from which owners rarely create more.
	enoughJobs = 8
	// harmlessSignal is ignored by default. Most others end a program that has only just started.
	harmlessSignal = uint32(syscall.SIGWINCH)
)

// ownerTeams has the team of each owner. The one without a team is the administrator.
var ownerTeams = []string{"", "red", "blue"}

// owners is the actor that runs programs on the pool.
type owners struct {
	*poolHistory
	cfg   *Config
	users []*owner
	// imageDice leaves the other draws of a seed the same with and without images. mu guards it.
	imageDice dice
	// The watches of events and of the rules go on while the cluster settles.
	stopWatching context.CancelFunc
	watching     sync.WaitGroup
}

// owner is one user, on a machine of its own.
type owner struct {
	*owners
	dice
	machine, team string
	admin         *client.Client
	// member has the credential of the team; nil until the owner has one.
	member *client.Client
}

func newOwners(cfg *Config, events *watchers) *owners {
	o := &owners{cfg: cfg, poolHistory: newPoolHistory(cfg, events), imageDice: dice{cfg.random(4000)}}
	for i, team := range ownerTeams {
		machine := fmt.Sprintf("owner-%d", i+1)
		o.users = append(o.users, &owner{owners: o, dice: dice{cfg.random(uint64(1000 + i))}, machine: machine, team: team, admin: cfg.Connect(machine)})
	}
	return o
}

func newPoolHistory(cfg *Config, events *watchers) *poolHistory {
	return &poolHistory{
		record: cfg.Record, events: events, hosts: cfg.Hosts, lease: cfg.Lease, stall: cfg.Stall, rules: &rulesHistory{},
		cuts: cfg.Cuts, keep: cfg.Keep,
		jobs: map[string]job{}, placed: map[uint64][]string{},
	}
}

func (o *owners) act(ctx context.Context) {
	var watch context.Context
	watch, o.stopWatching = context.WithCancel(context.WithoutCancel(ctx))
	o.watching.Go(func() { o.watchPlaces(watch) })
	o.watching.Go(func() { o.watchRules(watch) })
	var acting sync.WaitGroup
	defer acting.Wait()
	acting.Go(func() { o.configure(ctx) })
	for _, u := range o.users {
		acting.Go(func() {
			for waited(ctx, time.Duration(u.between(500, 5000))*time.Millisecond) {
				u.step()
			}
		})
	}
	for waited(ctx, time.Second) {
		o.look()
	}
}

// waited waits for some time, and reports whether ctx goes on.
func waited(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// patiently returns the context of one request. It does not end with the faults, since a request
// that is cut short could take effect while the cluster settles.
func patiently() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), ownerPatience)
}

// submit sends a request, and adds it to the history unless it is known to have had no effect.
func submit[Q, A any](u *owner, c change, call func(context.Context, Q) (A, error), request Q) error {
	ctx, cancel := patiently()
	defer cancel()
	c.From = time.Now()
	_, err := call(ctx, request)
	result := "done"
	if err != nil {
		result = err.Error()
	}
	text := fmt.Sprintf("%s asks to %s %s {%v}: %s at %s", u.machine, c.wish, c.subject, request, result, u.record.Since(time.Now()))
	u.record.noteAt(c.From, c.subject, text)
	u.noteChange(c, err)
	return err
}

// noteChange is called when a request has returned.
func (h *poolHistory) noteChange(c change, err error) {
	if err == nil {
		c.To = time.Now()
	}
	if err == nil || client.OutcomeUnknown(err) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.changes = append(h.changes, c)
		h.record.noteRestart(c)
	}
}

// step does one thing, by what the owner has seen last.
func (u *owner) step() {
	u.mu.Lock()
	var last sighting
	if len(u.sightings) > 0 {
		last = u.sightings[len(u.sightings)-1]
	}
	u.mu.Unlock()
	if u.percent(50) && u.lure(last) {
		return
	}
	living := last.living()
	switch n := u.IntN(100); {
	case n < 10 || n < 45 && len(living) < enoughJobs/2 || len(last.worlds) == 0:
		if len(living) < enoughJobs || u.percent(30) {
			u.prepare(false)()
		} else {
			u.stop(drawOne(u.dice, living...), 0)
		}
	case n < 18:
		u.race()
	case n < 60 && u.team == "":
		u.administer()
	case n < 30:
		u.reopen(last)
	default:
		u.change(drawOne(u.dice, last.worlds...))
	}
}

// prepare draws a world, and returns the function that creates it: in the owner's team, if the
// owner can act as a member. A small world has one rank.
func (u *owner) prepare(small bool) (create func()) {
	creator, team := u.admin, ""
	if u.joinTeam() {
		creator, team = u.member, u.team
	}
	u.mu.Lock()
	j := u.job(u.cfg, fmt.Sprint(jobPrefix, len(u.jobs)+1), team, small)
	if !small {
		u.hostChoice(j, u.cfg.Hosts)
	}
	j.Exec.WatchCollectives = !small && len(u.jobs)%2 == 0
	u.requeues(j)
	if u.cfg.Images {
		j.Exec.Image = u.imageDice.image()
	}
	if u.cfg.Starts {
		u.start(j)
	}
	u.jobs[j.World] = j
	u.mu.Unlock()
	if j.upload != nil && !u.store(creator.Cluster(), j) {
		return func() {}
	}
	return func() {
		_ = submit(u, change{wish: toCreate, subject: j.World}, creator.Cluster().UpsertWorld, &musterv1.UpsertWorldRequest{Spec: j.WorldSpec})
	}
}

// joinTeam reports whether the owner has the credential of its team. If not, it asks for one.
func (u *owner) joinTeam() bool {
	if u.member != nil || u.team == "" || u.cfg.ConnectAs == nil {
		return u.member != nil
	}
	ctx, cancel := patiently()
	defer cancel()
	token := tlsconf.NewToken(tlsconf.KindIdentity, "")
	answer, err := u.admin.Cluster().Invite(ctx, &musterv1.InviteRequest{
		Name: u.machine, Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: u.team}, TokenHash: token.Hash(),
	})
	if err != nil {
		u.record.Notef(u.machine, "gets no identity: %v", err)
		return false
	}
	token.Fingerprint = tlsconf.Fingerprint(answer.Fingerprint)
	u.member = u.cfg.ConnectAs(u.machine, token.Text())
	return true
}

// change does something to a world. The cluster refuses it if the world has changed meanwhile.
func (u *owner) change(w *musterv1.WorldView) {
	cluster, as := u.admin.Cluster(), func(v wish) change { return change{wish: v, subject: w.World} }
	restart := &musterv1.RestartRequest{World: w.World, Generation: w.Generation}
	switch n := u.IntN(12); {
	case worldEnded(w) && n < 3:
		_ = submit(u, as(toRunAgain), cluster.RunAgain, w.World)
	case worldEnded(w) && n < 6:
		_ = submit(u, as(toDelete), cluster.DeleteWorld, &musterv1.DeleteWorldRequest{World: w.World})
	case worldEnded(w):
	case w.Spec.Requeue && u.percent(40):
		restart.All, restart.Requeue = true, true
		_ = submit(u, as(toRequeue), cluster.Restart, restart)
	case n < 4:
		u.stop(w, u.drawGrace())
	case n < 7:
		if restart.All = n == 4; n == 5 {
			restart.Ranks = []uint32{u.Uint32N(w.Spec.Shape.Dims[0])}
		}
		_ = submit(u, as(toRestart), cluster.Restart, restart)
	case n < 9:
		script := u.script(w.Spec.Shape.Dims[0])
		script.Quiet = u.jobNamed(w.World).script.Quiet // its hang policy depends on that
		restart.All, restart.Exec = true, execOf(u.cfg, script)
		restart.Exec.DevicesPerProc = w.Spec.Exec.DevicesPerProc
		restart.Exec.Standby = w.Spec.Exec.Standby
		_ = submit(u, as(toUpdate), cluster.Restart, restart)
	case n < 10:
		request := &musterv1.SetTimeLimitRequest{World: w.World, Generation: w.Generation, TimeLimitNs: int64(u.seconds(5, 40))}
		_ = submit(u, change{wish: toLimitTime, subject: w.World, timeLimit: time.Duration(request.TimeLimitNs)}, cluster.SetTimeLimit, request)
	default:
		_ = submit(u, as(toSignal), cluster.Signal, &musterv1.SignalRequest{World: w.World, Signal: harmlessSignal})
	}
}

func (o *owners) jobNamed(name string) job {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.jobs[name]
}

// drawGrace draws the grace period of a stop or a drain. Most leave the worlds their own.
func (u *owner) drawGrace() time.Duration { return drawOne(u.dice, 0, 0, u.grace(u.cfg, 6)) }

func (u *owner) stop(w *musterv1.WorldView, grace time.Duration) {
	_ = submit(u, change{wish: toStop, subject: w.World, generation: w.Generation, grace: grace}, u.admin.Cluster().Stop,
		&musterv1.StopRequest{Worlds: []string{w.World}, Generation: w.Generation, ProcTimeoutNs: int64(grace)})
}

// look reads the worlds and the hosts, and reports whether both reads were answered.
func (o *owners) look() (s sighting, ok bool) {
	ctx, cancel := patiently()
	defer cancel()
	cluster := o.users[0].admin.Cluster()
	s.From = time.Now()
	view, err := cluster.View(ctx, &musterv1.ViewRequest{NameContains: jobPrefix, IncludeEnded: true})
	if err != nil {
		return s, false
	}
	hosts, err := cluster.Hosts(ctx, &musterv1.HostsRequest{})
	if err != nil {
		return s, false
	}
	s.To, s.worlds, s.hosts = time.Now(), view.Worlds, hosts.Hosts
	s.clockNs = view.ClockNs
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sightings = append(o.sightings, s)
	return s, true
}

func (o *owners) check() {
	o.stopWatching()
	o.watching.Wait()
	for _, u := range o.users {
		_ = u.admin.Close()
		if u.member != nil {
			_ = u.member.Close()
		}
	}
	o.checkAll()
	o.countSituations()
}

func (h *poolHistory) checkAll() {
	runs := h.record.Runs()
	for _, run := range runs {
		h.notePlaced(run.Generation, run.Host)
	}
	for _, s := range h.sightings {
		for _, w := range s.worlds {
			for _, p := range w.Procs {
				if p.Machine != "" {
					h.notePlaced(w.Generation, p.Machine)
				}
			}
		}
	}
	h.checkRuns(runs)
	h.checkFrozen(runs)
	h.checkWorlds(runs)
	h.checkPool(runs)
}
