package fsm_test

import (
	"cmp"
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// TestBills_AddUpToWhatHostsAllocated draws random histories. A meter reads the hosts after each
// entry, and compares its sums with the bill of every job, also in the history.
func TestBills_AddUpToWhatHostsAllocated(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for seed := range uint64(max(*histories, 40)) {
		g := newGenerator(seed)
		for range historyLength {
			g.Step()
		}
		s, m := fsm.New(), &meter{seen: seen}
		for i, l := range g.Log {
			e := &musterv1.Entry{}
			require.NoError(t, proto.Unmarshal(l.Entry, e))
			_, err := s.Apply(l.Index, l.Term, e)
			require.NoError(t, err)
			require.NoError(t, m.check(s), "seed %d, entry %d", seed, i)
		}
	}
	for _, kind := range []string{
		"KIND_WORLD", "KIND_ROLES", "KIND_ARRAY", "several roles", "whole hosts", "reserved hosts", "elastic",
		"slot GPU", "default resources", "restarted", "requeued", "in the history",
	} {
		require.True(t, seen[kind], "no history has billed a job of the kind %q", kind)
	}
}

// A meter adds up what the hosts allocate to each job, with its own arithmetic.
type meter struct {
	epoch   uint64
	clockMs int64
	places  []fsm.HostedPlace // after the last entry
	jobs    map[uint64]*metered
	seen    map[string]bool // the kinds of job that were billed for some time
}

type metered struct {
	// milliCPUMs is thousandths of CPUs times milliseconds.
	milliCPUMs, heldMs uint64
	// roundings counts the spans in which the state may have dropped a part of a millisecond.
	roundings uint64
}

// allocated returns what a host keeps from others for a place.
func allocated(p fsm.HostedPlace) *musterv1.Bill_Amount {
	from, to := fsm.RanksOf(p.World, p.Place.Place)
	ranks, each := uint64(to-from), p.World.Spec.GetResources()
	milliCPUs, memory := ranks*uint64(each.GetMilliCpus()), ranks*each.GetMemoryBytes()
	if each.GetAllMemory() {
		memory = p.Place.MemoryBytes
	}
	if p.World.Spec.GetWholeHosts() {
		milliCPUs, memory = uint64(p.Host.GetMilliCpus()), p.Host.GetMemoryBytes()
	}
	return &musterv1.Bill_Amount{
		Ranks: to - from, MilliCpus: cmp.Or(milliCPUs, 1000*ranks), MemoryBytes: memory, Gpus: uint32(len(p.Place.Devices)),
	}
}

func addUp(sum, more *musterv1.Bill_Amount) {
	sum.Ranks += more.GetRanks()
	sum.MilliCpus += more.GetMilliCpus()
	sum.MemoryBytes += more.GetMemoryBytes()
	sum.Gpus += more.GetGpus()
}

// check checks the state after an entry. A restore sets the meter to the bills in its file.
func (m *meter) check(s *fsm.State) error {
	isSetAnew := m.jobs == nil || m.epoch != s.Epoch()
	if isSetAnew {
		m.jobs = map[uint64]*metered{}
	} else {
		m.advance(uint64(s.ClockNs()/1e6 - m.clockMs))
	}
	m.epoch, m.clockMs, m.places = s.Epoch(), s.ClockNs()/1e6, s.HostedPlaces()
	for _, v := range allJobs(s) {
		if v.Bill == nil {
			continue
		}
		var cpuMs, heldMs uint64
		for _, a := range v.Bill.Attempts {
			cpuMs += a.GrantedCpuMs
			heldMs += a.HeldMs
			m.note("requeued", a.Requeued && a.HeldMs > 0)
		}
		if isSetAnew {
			m.jobs[v.Generation] = &metered{milliCPUMs: 1000 * cpuMs, heldMs: heldMs, roundings: uint64(len(m.places))}
		}
		want := cmp.Or(m.jobs[v.Generation], &metered{})
		wantMs := want.milliCPUMs / 1000
		if heldMs != want.heldMs || max(cpuMs, wantMs)-min(cpuMs, wantMs) > want.roundings {
			return fmt.Errorf("the hosts have allocated %+v to job %s, whose bill is {%v}", *want, v.Job, v.Bill)
		}
		if err := m.checkGrant(v); err != nil {
			return err
		}
		if heldMs > 0 {
			m.note(v.Kind.String(), true)
			m.note("several roles", len(v.Bill.Roles) > 1)
			m.note("restarted", v.Restarts > 0)
			m.note("in the history", v.OnlyHistory)
		}
	}
	return nil
}

// allJobs lists the living jobs, the ended ones and the history.
func allJobs(s *fsm.State) []*musterv1.JobSummary {
	l, _ := fsm.NewJobList(&musterv1.ListJobsRequest{EndedWithinNs: math.MaxInt64}, 0)
	for s.ListJobs(fsm.AllRights(), l) {
	}
	return l.Answer().Jobs
}

func (m *meter) note(kind string, applies bool) { m.seen[kind] = m.seen[kind] || applies }

// advance adds a span of time in which the hosts had m.places.
func (m *meter) advance(ms uint64) {
	isCounted := map[uint64]bool{} // by world
	for _, p := range m.places {
		job := cmp.Or(m.jobs[p.Job], &metered{})
		m.jobs[p.Job] = job
		span := allocated(p).MilliCpus * ms
		job.milliCPUMs += span
		if span%1000 != 0 {
			job.roundings++
		}
		if !isCounted[p.World.Generation] {
			isCounted[p.World.Generation] = true
			job.heldMs += ms
		}
		if spec := p.World.Spec; ms > 0 && p.World.Totals.GetBill() != nil {
			m.note("whole hosts", spec.GetWholeHosts())
			m.note("reserved hosts", fsm.OnlyReserved(spec))
			m.note("elastic", spec.GetElastic() != nil)
			m.note("slot GPU", p.World.SlotGpus && len(p.Place.Devices) > 0)
			m.note("default resources", spec.GetResources().GetHasDefaultMemory())
		}
	}
}

// checkGrant compares the grant of a job with its hosts, if each of its worlds has all or none.
func (m *meter) checkGrant(v *musterv1.JobSummary) error {
	want, got := &musterv1.Bill_Amount{}, &musterv1.Bill_Amount{}
	missing := map[uint64]int{} // the places that each world lacks
	for _, p := range m.places {
		if p.Job != v.Generation {
			continue
		}
		addUp(want, allocated(p))
		if _, isKnown := missing[p.World.Generation]; !isKnown {
			missing[p.World.Generation] = int(fsm.PlacesOf(p.World))
		}
		missing[p.World.Generation]--
	}
	for _, places := range missing {
		if places != 0 {
			return nil
		}
	}
	for _, role := range v.Bill.Roles {
		addUp(got, role.Granted)
	}
	hasOneGrant := len(missing) > 0 && v.Kind != musterv1.JobSummary_KIND_ARRAY
	if hasOneGrant && !proto.Equal(want, got) {
		return fmt.Errorf("job %s has {%v} on its hosts, but the bill {%v}", v.Job, want, v.Bill)
	}
	return nil
}

// billQuery answers the line "bill NAME" of a script.
func (s *script) billQuery(rights fsm.Rights, name string) (text string) {
	found, _ := s.State.FindJob(rights, &musterv1.FindJobRequest{Name: name})
	b := found.GetJob().GetBill()
	if b == nil {
		return "none"
	}
	amount := func(a *musterv1.Bill_Amount) string {
		return fmt.Sprintf("%d ranks, %g CPUs, %d GiB, %d GPUs\n", a.GetRanks(), float64(a.GetMilliCpus())/1000, a.GetMemoryBytes()>>30, a.GetGpus())
	}
	text = "requested " + amount(b.Requested)
	for _, role := range b.Roles {
		text += cmp.Or(role.Name, "it") + " got " + amount(role.Granted)
	}
	for _, hosts := range b.UnequalHosts {
		text += fmt.Sprintf("%d hosts with %s", hosts.Count, amount(hosts.Each))
	}
	for _, a := range b.Attempts {
		text += fmt.Sprintf("attempt %d: %gs, %g CPU seconds", a.Number, float64(a.HeldMs)/1000, float64(a.GrantedCpuMs)/1000)
		if a.LacksCpuTime {
			text += ", lost a program"
		}
		if a.Requeued {
			text += ", requeued"
		}
		text += "\n"
	}
	return text
}

// However many attempts and roles a job has, its bill stays bounded and keeps its sums.
func TestBills_SumUpOldAttemptsAndFurtherRoles(t *testing.T) {
	lines := []string{"term", "set ended-worlds:0", "join host:a slots=16 features=gpus cpus=64"}
	submit := "submit j"
	for role := range 12 {
		submit += fmt.Sprintf(" + r%d gpus=0 cpus=2", role)
	}
	lines = append(lines, submit, "upsert w exec gpus=0 cpus=1 restart=all max=20 pause=1s", "obey", "at 1s", "job stop j", "obey")
	for attempt := range 12 {
		lines = append(lines, "exited w/0 code=1", fmt.Sprintf("at %dm", 10*(attempt+1)), "report host:a", "due all", "obey")
	}
	s := playLines(t, lines)
	bills := map[string]*musterv1.Bill{}
	for _, v := range allJobs(s.State) {
		bills[v.Job] = v.Bill
	}

	require.Len(t, bills["j"].GetRoles(), 8)
	granted := &musterv1.Bill_Amount{}
	for _, role := range bills["j"].Roles {
		addUp(granted, role.Granted)
	}
	require.EqualValues(t, 24_000, granted.MilliCpus)

	attempts := bills["w"].GetAttempts()
	require.Len(t, attempts, 8)
	require.EqualValues(t, 13, attempts[7].Number)
	var heldMs uint64
	for _, a := range attempts {
		heldMs += a.HeldMs
	}
	require.EqualValues(t, 2*60*60*1000, heldMs)
}
