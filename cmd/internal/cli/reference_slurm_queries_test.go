package cli

// slurmQueries records Slurm's commands that read and stop jobs. It avoids the columns of the Unix
// user, which differ between machines, and leaves only history behind.
func (s *session) slurmQueries() {
	s.command("squeue")
	s.runs("muster submit --name report --after train -- ./train.sh 2>/dev/null")
	s.runs("muster squeue -n report -o '%j|%T|%r'")
	s.command("scancel")
	s.runs("muster scancel --name report")
	s.command("sacct")
	s.runs("muster sacct -X --name report -o JobName,State,Elapsed")
	s.command("seff")
	s.runs("muster seff 26 | tail +4") // that is the number of report
	s.command("sinfo")
	s.runs("muster sinfo -s")
	s.command("scontrol")
	s.runs("muster scontrol show hostnames 'gpu[08-10],login'")
	s.command("sacctmgr")
	s.runs("muster sacctmgr show associations format=Cluster,QOS")
	s.command("links")
	s.runs("muster links slurm-bin")
	s.hidden(func() {
		s.runs("rm -r slurm-bin")
		s.runs("muster job delete report")
	})
}
