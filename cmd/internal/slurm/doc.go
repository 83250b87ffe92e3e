// Package slurm has the forms of Slurm: what its commands read and write, and what its options
// mean. It calls no cluster. The commands are in cli/batch, and the inside of a job is in
// child/batchnode.
//
//	getopt.go        options and their settings, as getopt_long reads them
//	options.go       all options of sbatch and srun, and the variables that set them
//	replaced.go      which settings a later one replaces
//	script.go        the directives of a batch script
//	script_stray.go  lines that only look like directives
//	size.go          nodes, tasks, processors, GPUs and memory
//	pool.go          the number of nodes and the labels that a job gets in a pool
//	labels.go        the labels that --partition, --constraint and a type of GPU select
//	binding.go       which GPUs each task sees
//	binding_cpus.go  which values of --cpu-bind have an effect
//	pyxis.go         the options --container-*
//	values.go        the values of other options
//	times.go         time limits
//	moments.go       points in time, such as now+1hour
//	hosts.go         lists such as gpu[01-04]
//	pattern.go       names of files such as %x-%j.out
//	output_dir.go    the record of where a job with an upload has its output files
//	messages.go      the errors that have Slurm's words
//	batch.go         what is stored with a job of sbatch
//	directives.go    the flags of `muster submit` that mean the same as #SBATCH lines
//	job.go           the job of a real Slurm below which `muster run` runs
package slurm
