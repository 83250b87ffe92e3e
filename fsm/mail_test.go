package fsm_test

import (
	"strings"
	"testing"
	"time"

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
		require.EqualValues(t, 1, r.State.NotifyLoss().GetEvents(), name)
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
