package compat

import "strings"

// showColumns adds the columns that a command prints with -o csv.
func (o tour) showColumns(name string) {
	header, _, _ := strings.Cut(o.must(name+" -o csv"), "\n")
	for i, column := range strings.Split(strings.TrimSpace(header), ",") {
		o.found.add("muster %s -o csv: column %d is %s", name, i+1, column)
	}
}

func (o tour) anyJob() {
	o.must("submit --name any --array 0 --label a=b --on no=host --requeue -- true")
	o.show("jobs", "any")
	o.show("requeue", "any")
	o.showColumns("jobs")
	o.show("cancel", "any --wait")
	o.show("wait", "any-0")
	o.show("again", "any")
	o.must("cancel any --wait")
	o.must("job delete any")
	o.show("jobs", "any") // from the history
	o.show("shell --dry-run", "--gpus 1 --private")
	o.show("submit --dry-run", "--private --log-file %x.out --time 1h --requeue-at-limit 1 -- true")
	o.showJob("submit --dry-run", "--array 0-1 --max-failed 1 -- true")
}

func addExitCodesOfAnyJob(found surface, c *site) {
	exits := func(meaning, line string) { found.add("%s: %d", meaning, c.run(line).code) }
	c.must("submit --name fails -- sh -c", "exit 17")
	c.must("submit --name any-a --on no=host -- true")
	c.must("submit --name any-b --on no=host -- true")
	exits("wait: a rank exits with 17", "wait fails")
	exits("wait: the job does not exist", "wait absent")
	found.add("wait: the time is over: %d", c.timesOut("wait any-a"))
	exits("again: the job has not ended", "again any-a")
	exits("requeue: the job does not exist", "requeue absent")
	exits("requeue: the job has ended", "requeue fails")
	exits("requeue: no job is named", "requeue")
	exits("stats: the job does not exist", "stats absent")
	exits("jobs: a pattern matches nothing", "jobs absent*")
	exits("cancel: a pattern matches nothing", "cancel absent*")
	exits("cancel: the flags select nothing", "cancel --label no=job")
	exits("cancel: the job has ended before", "cancel fails")
	exits("cancel: a selection lacks --yes", "cancel any-*")
	c.must("cancel any-* --yes")
	exits("wait: the job was canceled", "wait any-a")
}
