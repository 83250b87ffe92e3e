package fsm_test

import (
	"bytes"
	"fmt"
	"time"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// servesTheHonest returns an error unless the state can be saved and loaded, and a client that
// follows the protocol can then change all settings back, create a world, join it and report.
func servesTheHonest(s *fsm.State) error {
	file, err := fsmtest.Encode(s)
	if err == fsm.ErrRestoreStaged {
		return nil
	} else if err != nil {
		return err
	}
	read, err := fsm.Decode(bytes.NewReader(file))
	if err != nil {
		return err
	}
	if read.Status().Phase != musterv1.Phase_PHASE_RUNNING {
		return nil // worlds cannot be created
	}
	// Wait until all requests are forgotten, since their table may be full.
	m := fsmtest.NewMachine()
	m.State, m.Term, m.ClockNs = read, 1, read.ClockNs()+read.Settings().RequestWindowNs+1
	ask := func(c *musterv1.Command) *musterv1.Outcome {
		if c.GetReport() == nil && c.GetExpire() == nil {
			c.Caller = root // the cluster may be secured
		}
		return m.Apply(c)[0]
	}
	number := m.State.Number()
	back := &musterv1.SetRequest{Meta: &musterv1.RequestMeta{Id: []byte("an honest setter"), Issued: number}}
	for _, setting := range fsm.ListSettings(fsm.DefaultSettings()) {
		if fsm.VersionOfSetting(setting.Name) <= max(read.MachineVersion(), 1) {
			back.Changes = append(back.Changes, &musterv1.SettingChange{Name: setting.Name, Value: setting.Value})
		}
		if setting.Name == "unrequested-devices" && read.MachineVersion() > 1 {
			back.Changes[len(back.Changes)-1].List = setting.String()
		}
	}
	if out := ask(&musterv1.Command{Body: &musterv1.Command_Set{Set: back}}); out.GetSet() == nil {
		return fmt.Errorf("the settings cannot be changed back: %v", out)
	}
	out := ask(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("an honest client"), Issued: number},
		Spec: &musterv1.WorldSpec{World: "honest", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1},
	}}})
	if out.GetUpsertWorld() == nil {
		return fmt.Errorf("an honest client cannot create a world: %v", out)
	}
	out = ask(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: "honest", Key: "k", Nonce: []byte("an honest member"), Issued: out.GetUpsertWorld().Number,
	}}})
	if out.GetJoin() == nil {
		return fmt.Errorf("an honest client cannot join: %v", out)
	}
	p, lease := out.GetJoin().Proc, out.GetJoin().Timeouts.GetLeaseNs()
	m.ClockNs += lease
	report := &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{{Proc: p}}}}}
	expire := &musterv1.Command{Body: &musterv1.Command_Expire{Expire: &musterv1.Expire{Procs: []*musterv1.ProcRef{p}}}}
	if out := ask(report); out.GetVerdicts() != nil {
		return fmt.Errorf("an honest member's report is refused: %v", out)
	}
	m.ClockNs += lease - int64(time.Second)
	ask(expire)
	if out := ask(report); out.GetVerdicts() != nil {
		return fmt.Errorf("an honest member expires within its lease: %v", out)
	}
	if m.State.ClockNs() != m.ClockNs {
		return fmt.Errorf("the cluster clock is at %d, the leader's at %d", m.State.ClockNs(), m.ClockNs)
	}
	return nil
}
