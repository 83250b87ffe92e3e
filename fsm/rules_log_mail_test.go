package fsm_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// submitWith submits a kind of job with further options for each of its roles.
func (r *jobRun) submitWith(kind []string, options string) {
	for _, line := range kind {
		r.do(strings.ReplaceAll(line, oneGPU, oneGPU+" "+options))
	}
	r.pass(time.Second)
}

// takeMail confirms all mail that is due, and returns its occasions.
func (r *jobRun) takeMail() (occasions []string) {
	require.NoError(r.t, r.roundTrip())
	for _, generation := range r.State.Unmailed() {
		for due := r.State.NextMail(generation); due != nil; due = r.State.NextMail(generation) {
			require.Equal(r.t, "j", due.Job.Job)
			occasions = append(occasions, strings.TrimPrefix(due.Item.Occasion.String(), "OCCASION_"))
			done := &musterv1.Notified{Mail: true, Generation: generation, Position: due.Item.Number}
			confirm := &musterv1.Command{Body: &musterv1.Command_Notified{Notified: done}}
			r.Append(r.Seal(confirm, confirm)) // the retry must not confirm the next mail
		}
	}
	return occasions
}

func TestMail_IsAboutAWholeJobOfEachKind(t *testing.T) {
	for name, kind := range jobKinds {
		t.Run(name, func(t *testing.T) {
			start := func(occasions string) *jobRun {
				r := newJobRun(t)
				r.submitWith(kind, "mail="+occasions)
				r.world = r.worldOnFirstGPU()
				return r
			}
			r := start("begin,end,fail")
			r.do("save A", "restore A")
			require.Equal(t, []string{"BEGIN"}, r.takeMail())
			r.completeAll()
			require.Equal(t, []string{"END"}, r.takeMail())

			r = start("fail")
			r.completeAll()
			require.Empty(t, r.takeMail())

			r = start("end,fail")
			troubles["end of retention"](r) // it crashes until it has ended
			require.Equal(t, []string{"FAIL"}, r.takeMail())

			r = start("end,fail,time_limit")
			for r.summary().EndedUnixMs == 0 {
				r.pass(11 * time.Hour)
			}
			require.Equal(t, []string{"TIME_LIMIT"}, r.takeMail())

			if strings.Contains(strings.Join(kind, ""), "hang=") {
				r = start("hang")
				troubles["hang"](r)
				r.pass(5 * time.Second)
				require.Equal(t, []string{"HANG"}, r.takeMail())
			}
		})
	}
}

func TestMail_OnRestartsAndLostHosts(t *testing.T) {
	for name, want := range map[string][]string{
		"plain": {"REQUEUE"}, "batch": {"REQUEUE"}, "roles": {"REQUEUE"}, "array": nil, "shell": {"FAIL"},
	} {
		r := newJobRun(t)
		r.submitWith(jobKinds[name], "mail=requeue,fail")
		troubles["drain"](r)
		r.pass(5 * time.Second)
		require.Equal(t, want, r.takeMail(), name)
	}
}

func TestMail_OnceForEachRestartOfAWholeJob(t *testing.T) {
	const restarts = " restart=all max=3 may-requeue=yes preemptible" + oneGPU
	kinds := maps.Clone(jobKinds)
	kinds["ranks"] = []string{"upsert j shape=2 exec restart=failed max=3 preemptible as=ann" + oneGPU}
	kinds["separate roles"] = []string{"submit j as=ann + learner" + restarts + " + actor" + restarts}
	requeue := func(r *jobRun) { r.do("requeue j as=ann") }
	for _, c := range []struct {
		kind    string
		trouble func(*jobRun)
		mails   int
	}{
		{"plain", troubles["crash"], 1},
		{"with --after", troubles["crash"], 1},
		{"elastic", troubles["crash"], 1},
		{"roles", troubles["crash"], 1},
		{"roles", troubles["preemption"], 1},
		{"batch", troubles["preemption"], 1},
		{"array", troubles["crash"], 0},
		{"ranks", troubles["crash"], 0},
		{"ranks", troubles["preemption"], 1},
		{"ranks", troubles["lost host"], 1},
		{"separate roles", troubles["crash"], 0},
		{"separate roles", troubles["preemption"], 1},
		{"separate roles", troubles["drain"], 1},
		{"separate roles", troubles["lost host"], 1},
		{"separate roles", requeue, 1},
	} {
		r := newJobRun(t)
		r.submitWith(kinds[c.kind], "mail=requeue")
		r.world = r.worldOnFirstGPU()
		c.trouble(r)
		mails := r.takeMail()
		for range 4 {
			r.pass(20 * time.Second)
			mails = append(mails, r.takeMail()...)
		}
		assert.Len(t, mails, c.mails, "%+v", c)
	}
}

func TestMail_RolesThatRestartInTurnAreNoRequeue(t *testing.T) {
	const restarts = " restart=all max=3" + oneGPU
	r := newJobRun(t)
	r.submitWith([]string{"submit j as=ann + learner" + restarts + " + actor" + restarts}, "mail=requeue")
	pool, _ := r.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	require.Len(t, pool.Hosts[0].Places, 2)
	for _, p := range pool.Hosts[0].Places {
		r.world = p.World
		troubles["crash"](r)
		r.pass(5 * time.Second)
		r.pass(time.Minute)
	}
	require.Empty(t, r.takeMail())
}

func TestMail_ARequeueAtTheTimeLimitIsOneOccasion(t *testing.T) {
	for _, kind := range []string{"plain", "with --after", "roles", "elastic", "batch"} {
		for asked, want := range map[string][]string{"time_limit,requeue": {"TIME_LIMIT"}, "requeue": {"REQUEUE"}, "fail,end": nil} {
			r := newJobRun(t)
			r.submitWith(jobKinds[kind], "requeue=1 mail="+asked)
			r.pass(11 * time.Hour)
			mails := r.takeMail()
			r.pass(time.Minute)
			require.Zero(t, r.summary().EndedUnixMs, kind)
			require.Equal(t, want, append(mails, r.takeMail()...), "%s with %s", kind, asked)
		}
	}
}

func TestMail_ALaterRestartIsDueForAllRecipientsAgain(t *testing.T) {
	r := newJobRun(t)
	r.submitWith(jobKinds["batch"], "may-requeue=yes mail=requeue mail-to=ann,bob")
	requeue := func() *fsm.DueMail {
		r.do("requeue j as=ann")
		r.pass(5 * time.Second)
		r.pass(5 * time.Minute)
		return r.State.NextMail(r.summary().Generation)
	}
	first := requeue()
	done := &musterv1.Notified{Mail: true, Generation: first.Job.Generation, Position: first.Item.Number, Served: 1, Lost: 1}
	confirm := &musterv1.Command{Body: &musterv1.Command_Notified{Notified: done}}
	r.Append(r.Seal(confirm, confirm))
	require.NoError(t, r.roundTrip())
	require.EqualValues(t, 1, r.State.NextMail(first.Job.Generation).Item.Served)
	require.EqualValues(t, 1, r.State.MailLoss().Events)

	second := requeue()
	require.Len(t, second.Items, 1)
	require.Greater(t, second.Item.Number, first.Item.Number)
	require.Zero(t, second.Item.Served)
}

func TestMail_ACancelIsAnEndAndNoFailure(t *testing.T) {
	r := newJobRun(t)
	r.submitWith(jobKinds["plain"], "mail=end,fail")
	r.do("stop j as=ann", "obey")
	require.Equal(t, []string{"END"}, r.takeMail())
}

func TestMail_AWarningIsNoHang(t *testing.T) {
	r := newJobRun(t)
	r.submitWith(jobKinds["plain"], "mail=hang")
	r.world = r.worldOnFirstGPU()
	r.do("progress W/0 unreadable=it_is_too_long as=root")
	require.Empty(t, r.takeMail())
	troubles["hang"](r)
	r.pass(5 * time.Second)
	require.Equal(t, []string{"HANG"}, r.takeMail())
}

func TestMail_ThatIsForgottenCountsAsLost(t *testing.T) {
	for name, kind := range jobKinds {
		r := newJobRun(t)
		r.submitWith(kind, "mail=end")
		r.completeAll()
		r.pass(30 * 24 * time.Hour)
		require.Empty(t, r.takeMail(), name)
		require.EqualValues(t, 1, r.State.MailLoss().GetEvents(), name)
		require.Nil(t, r.State.NotifyLoss(), name)
	}
}

func TestMail_RolesMustAgree(t *testing.T) {
	role := func(name string, occasion musterv1.Mail_Occasion) *musterv1.RoleSpec {
		return &musterv1.RoleSpec{Name: name, Replicas: 1, World: &musterv1.WorldSpec{
			Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "p"},
			Mail: &musterv1.Mail{Occasions: []musterv1.Mail_Occasion{occasion}},
		}}
	}
	spec := &musterv1.JobSpec{Job: "j", Roles: []*musterv1.RoleSpec{role("a", 1), role("b", 1)}}
	require.Nil(t, fsm.ValidateJob(spec))
	spec.Roles = append(spec.Roles, role("c", 2))
	require.Equal(t, "spec.roles[2].world.mail", fsm.ValidateJob(spec).GetField())
}

func TestValidateMail_RefusesWhatCouldAddAHeaderOrARoute(t *testing.T) {
	check := func(to string) error {
		return fsm.ValidateMail(&musterv1.Mail{To: []string{to}, Occasions: []musterv1.Mail_Occasion{musterv1.Mail_OCCASION_END}})
	}
	for _, to := range []string{"ann", "a.o'neil+jobs@cs.example.org"} {
		require.NoError(t, check(to))
	}
	for _, to := range []string{"", "@a", "a@", "a@b@c", "a@b\r\nBcc: c@d", "a%evil.test@b", "evil.test!a@b", "<a@b>", "a@b,c@d", strings.Repeat("a", 255)} {
		require.Error(t, check(to), to)
	}
}

func TestDefaultResources_ReachEachKindOfJob(t *testing.T) {
	for name, kind := range jobKinds {
		r := newJobRun(t)
		r.do("join host:big slots=4 devices=0,1,2,3 cpus=64 memory=512 as=root features="+tableFeatures, "cordon a as=root",
			"team red memory-per-gpu=60 cpus-per-gpu=8 as=root")
		r.hosts = []string{"big"}
		r.submitWith(kind, "")
		hosts, _ := r.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{Hosts: []string{"big"}})
		big := hosts.Hosts[0]
		gpus := uint64(len(big.UsedDevices))
		require.NotZero(t, gpus, name)
		if strings.Contains(kind[0], "steps") { // its client applies the defaults
			gpus = 0
		}
		require.Equal(t, []uint64{gpus * 8000, gpus * 60 << 30}, []uint64{big.UsedMilliCpus, big.UsedMemoryBytes}, name)
	}
}

func TestBackfill_StartsEachKindOfJobOnlyIfItEndsInTime(t *testing.T) {
	for name, kind := range jobKinds {
		for deadline, want := range map[string]musterv1.Status{"11h": musterv1.Status_STATUS_LIVE, "10h": musterv1.Status_STATUS_PENDING} {
			r := newJobRun(t) // its team has a default limit of 10h
			last := len(kind) - 1
			if last > 0 { // its dependency runs first
				r.do(kind[:last]...)
			}
			r.do("drain a in="+deadline+" backfill=yes as=root", "save A", "restore A", kind[last])
			r.pass(time.Second)
			require.Equal(t, want, r.summary().Status, "%s before a drain in %s", name, deadline)
		}
	}
}
