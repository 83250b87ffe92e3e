// Package batch has Slurm's commands, such as sbatch, srun, squeue, sacct and scontrol. They
// translate to Muster's jobs and back. The servers schedule those like any other, but keep a batch
// record for each (fsm.BatchRecordOf), and word their advice for sbatch. Package slurm has the
// forms that the commands read and write, and package batchnode what happens inside a job.
//
// A job of sbatch is a world with Exec.Steps, and one rank for each node. With dependencies it is
// the only role of a job, and with --array the tasks of an array. Slurm's id is the generation of
// the job. An element of an array has its own id, which is the generation of its world.
//
// Each command has the files that begin with its name. They share these:
//
//	allocation*      the job of salloc, or of a srun without a job
//	command.go       options, notes and errors
//	dates.go         dates, and SLURM_TIME_FORMAT
//	find.go          the jobs that ids mean
//	ids.go           ids such as 7_[0-9%2]
//	job_*.go         jobs as rows in Slurm's terms, and the calls that read them
//	json.go          the document of --json, and its numbers
//	layout.go        the formats of squeue and sinfo
//	stored_texts.go  how old jobs in the history have failed, which they tell only in words
//	units.go         durations and sizes as Slurm writes them
//	wording.go       errors in the terms of Slurm's commands
package batch
