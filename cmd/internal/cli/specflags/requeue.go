package specflags

// A RestartChoice is --restart together with --requeue. A requeue starts all ranks again, so it
// implies --restart all, and contradicts any other value:
//
//	--restart     without --requeue   with --requeue
//	not given     never               all, but a crash ends the job unless --max-restarts is given
//	all           all                 all
//	rank, never   as given            a contradiction
//
// Restart.Apply refuses a contradiction. Two callers avoid it by letting --restart win:
// sbatch omits --requeue, with a note if it was given, and a job file drops the inherited key of a
// role with "restart: never".
type RestartChoice struct {
	Restart      string // the value of --restart, which is "never" by default
	RestartGiven bool
	Requeue      bool
}

// Ranks returns the value of --restart that is in effect.
func (c RestartChoice) Ranks() string {
	if c.onlyRequeues() {
		return "all"
	}
	return c.Restart
}

// IsContradictory reports whether --restart forbids the restart of all ranks that --requeue needs.
func (c RestartChoice) IsContradictory() bool { return c.Requeue && c.Ranks() != "all" }

// onlyRequeues reports whether ranks restart only because of --requeue.
func (c RestartChoice) onlyRequeues() bool { return c.Requeue && !c.RestartGiven }

func (f *Restart) choice() RestartChoice {
	return RestartChoice{Restart: f.restart, RestartGiven: f.flags.Changed("restart"), Requeue: f.requeue}
}

// AllowsRequeue reports whether --requeue could be added to the flags without a contradiction.
func (f *Submit) AllowsRequeue() bool {
	choice := f.world.restart.choice()
	choice.Requeue = true
	return !choice.IsContradictory()
}
