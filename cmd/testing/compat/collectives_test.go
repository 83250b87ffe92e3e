package compat

// startSlowJob starts the job "slow" on a host of its own. The leader names the slow rank after
// about 20 seconds.
func (c *site) startSlowJob(p product) {
	c.start("watched", "host --machine watched --slots 2 --devices none --advertise 127.0.0.1 --state-dir watched")
	c.must("submit --name slow --hosts watched --procs 2 --watch-collectives --grace 1s --", p.program(c.t, "hook"))
	c.must("world wait slow --for live --timeout 1m")
}

// slowJob covers the slow rank of the job of startSlowJob.
func (o tour) slowJob() {
	o.awaitText("arrives last", "explain slow")
	o.show("world get", "slow")
	o.show("jobs", "slow")
}
