package cli

import "strings"

// batchScript is the script of sbatch in the session. With several tasks or the list of nodes, its
// job would ask a name server for the hosts.
const batchScript = `#!/bin/sh
#SBATCH --job-name hello
#SBATCH --time 10
srun echo "$SLURM_JOB_NAME from $SLURMD_NODENAME"
`

// batchJobs records sbatch, srun and salloc, on host c. It leaves only history behind.
func (s *session) batchJobs() {
	completes := func(line string) {
		s.runs(line)
		number := strings.TrimPrefix(s.last, "Submitted batch job ")
		s.hidden(func() { s.runs("muster world delete " + number) })
	}
	s.write("hello.sbatch", batchScript)
	s.command("sbatch")
	s.runs("cat hello.sbatch")
	completes("muster sbatch --wait --output hello.out hello.sbatch")
	s.runs("cat hello.out")
	s.command("srun")
	completes("muster sbatch --wait --output step.out --wrap 'srun --label echo hello'")
	s.runs("cat step.out")
	s.runs("muster srun --label echo hello")
	s.deleteAllocation("echo")
	s.command("salloc")
	s.runs("muster salloc --time 10 srun echo hello")
	s.deleteAllocation("interactive")
}

// deleteAllocation waits for the end of the job with a name of Slurm's, and deletes it.
func (s *session) deleteAllocation(name string) {
	s.hidden(func() {
		s.runs("muster squeue --noheader --states all --format %i --name " + name)
		number := s.last
		s.runs("muster wait " + number)
		s.runs("muster world delete " + number)
	})
}
