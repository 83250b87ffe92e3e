package form

import (
	"regexp"
	"strings"
	"sync"
)

// The rules, the scheduler and the agents advise flags of `muster submit`, and the state stores
// some of those texts. The owner of a batch job needs an option of sbatch, or a #MUSTER line.
//
// Only whole phrases are replaced, and only up to the place where a text quotes a program:
//
//	rank 0 on a ended: out of memory: the limit is 1 MiB; raise --memory: usage: train --memory N
//	                                                             the program's last line ^
//
// cli.TestAdvice_SuitsBatchJobs fails for a message of the source that needs a phrase here.

// batchPhrases say "a script with", since a job of --wrap, salloc or srun has no #MUSTER lines.
var batchPhrases = strings.NewReplacer(
	"add --preemptible to borrow", "borrow by a script with '#MUSTER --preemptible'",
	"with --preemptible it may use", "a script with '#MUSTER --preemptible' may use",
	"; raise --memory", "; raise --mem",
	"; raise --max-processes", "; raise '#MUSTER --max-processes'",
	"; in --hang-after, start=", "; in '#MUSTER --hang-after', start=",
	"only if --hang-after limits", "only if '#MUSTER --hang-after' limits",
	"start= of --hang-after", "start= of '#MUSTER --hang-after'",
	"a job with --restart keeps", "a job with --requeue keeps",
	"use none of --max-restarts", "use none of '#MUSTER --max-restarts'",
	"run the job with --needs ssh", "submit a script with '#MUSTER --needs ssh'",
	"by a label, with --on", "by a label, with --constraint",
	"; 'muster submit --upload' sends", "; give --chdir, or a script with '#MUSTER --upload DIR' sends",
	"; --mount adds a directory", "; --container-mounts adds a directory",
	"and each --mount", "and each of --container-mounts",
	", or the job a --master-port", "",
	"give --secret-env again with 'muster world update' or a new job", "submit the script again",
)

// batchSizes are for the flags after "it would fit". A rank of a batch job is a node, and sbatch
// has no option for all processors of a node.
var batchSizes = strings.NewReplacer(
	"--procs ", "--nodes=",
	"--gpus ", "--gres=gpu:",
	"--cpus ", "--ntasks-per-node=1 --cpus-per-task=",
	"--memory ", "--mem=",
	"--memory", "--mem",
	"--on partition=", "--partition=",
	"--on ", "--constraint=",
	"--same ", "#MUSTER --same ",
)

// beforeLastLine matches Muster's last words on the end of a program, which its output may follow.
var beforeLastLine = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`exited with code|was ended by|ended: ((out of memory|too many processes): [^:]*)?`)
})

// BatchAdvice returns a reason, a note or a refusal for the owner of a job with Exec.Steps. Where
// text advises a flag of `muster submit`, the result has an option of sbatch or a #MUSTER line.
func BatchAdvice(text string) string {
	if !strings.Contains(text, "--") {
		return text
	}
	own, quoted := text, ""
	end := beforeLastLine().FindStringIndex(text)
	if end != nil {
		own, quoted = text[:end[1]], text[end[1]:]
	}
	const wouldFit = "; it would fit "
	own, sizes, hasSizes := strings.Cut(batchPhrases.Replace(own), wouldFit)
	if hasSizes {
		own += wouldFit + batchSizes.Replace(sizes)
	}
	return own + quoted
}
