package fsm_test

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Scripts have these lines about the account of a job's time:
//
//	progress w/0 [first=STEP stepping=10s saving=1s]   the RunTimes of a report
//	account NAME                                       the account of a job
//	account                                            the GPU time of each day

func runTimes(o options) *musterv1.RunTimes {
	if !o.has("first") && !o.has("saving") {
		return nil
	}
	return &musterv1.RunTimes{
		FirstStep:  o.number("first", 0),
		SteppingMs: uint64(o.duration("stepping") / 1e6),
		SavingMs:   uint64(o.duration("saving") / 1e6),
	}
}

func (s *script) accountQuery(rights fsm.Rights, args []string) (text string) {
	if len(args) == 0 {
		for _, u := range s.State.Usage(rights, &musterv1.UsageRequest{}).Answer().Days {
			text += fmt.Sprintf("of %v: %s\n", time.Duration(u.GpuMs)*time.Millisecond, printAccount(u.GpuAccount))
		}
		return text
	}
	found, _ := s.State.FindJob(rights, &musterv1.FindJobRequest{Name: args[0]})
	explained, _ := s.State.Explain(rights, &musterv1.ExplainRequest{World: args[0]})
	viewed := explained.GetWorld().GetAccount()
	for _, job := range s.State.Jobs(rights, &musterv1.JobsRequest{Job: args[0]}).Jobs {
		viewed = job.Account
	}
	if !proto.Equal(viewed, found.GetJob().GetAccount()) {
		return "the view differs from the summary"
	}
	return printAccount(viewed)
}

func printAccount(a *musterv1.TimeAccount) string {
	if a == nil {
		return "none"
	}
	names := []string{"productive", "saving", "starting", "repeated", "stuck", "restarting", "waiting", "running"}
	text := fmt.Sprintf("%vs", float64(a.TotalMs)/1000)
	for i, ms := range partsOf(a) {
		if ms > 0 {
			text += fmt.Sprintf(", %s %v", names[i], float64(ms)/1000)
		}
	}
	return text
}
