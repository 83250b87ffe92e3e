package cli

import "testing"

func TestQueries_ListAWaitingJobWhereItCouldRun(t *testing.T) {
	p := newPartitionedPool(t)
	p.become(t, "root")
	for _, host := range []string{"g1", "g2", "c1"} {
		p.must(t, "cordon "+host)
	}
	for _, flags := range []string{"-w g1", "-N2 -x c1", "-x g1,g2", "-w c1 -d afterany:1", "-w g2 --array 0", ""} {
		p.must(t, sbatchSleep+flags)
	}
	p.expect(t, "squeue -h -Si -o %P", 0, `^gpu\ngpu\ncpu\ncpu\ngpu\ncpu,gpu\n$`)
	p.expect(t, "squeue -h -Si -p cpu -o %i", 0, `^3\n4\n7\n$`) // the task has taken number 6
	p.expect(t, "squeue -h -j 1 -o %P", 0, `^gpu\n$`)
}

func TestQueries_AnArrayShowsTheLimitOfMostTasks(t *testing.T) {
	p := newPartitionedPool(t)
	p.must(t, sbatchSleep+"--array 0-2%2 -t 60")
	p.must(t, "scontrol update JobId=1_0 TimeLimit=120")
	p.expect(t, "jobs -o csv", 0, ",3600,")
	p.must(t, "scontrol update JobId=1_1 TimeLimit=120")
	p.expect(t, "jobs -o csv", 0, ",7200,")
}
