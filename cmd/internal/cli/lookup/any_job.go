package lookup

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// IsPattern reports whether an argument has wildcards.
func IsPattern(arg string) bool { return strings.ContainsAny(arg, "*?[") }

// CheckJobs checks that each argument is a job's name or number, or a pattern if takesPatterns.
func CheckJobs(args []string, takesPatterns bool) error {
	for _, arg := range args {
		if takesPatterns && IsPattern(arg) {
			if _, err := path.Match(arg, ""); err != nil {
				return parse.Usagef("the pattern %.80q is malformed: use *, ? and sets such as [0-9]", arg)
			}
		} else if !IsNumber(arg) && id.WorldID(arg).Validate() != nil {
			return parse.Usagef("%.80q is not the name or number of a job; 'muster jobs' lists yours", arg)
		}
	}
	return nil
}

// NamesOrNumbers checks that each argument is the name of a world or job, or the number of a job.
// Below `muster job`, the error speaks of jobs instead of worlds.
func NamesOrNumbers(cmd *cobra.Command, args []string) error {
	if cmd.HasParent() && cmd.Parent().Name() == "job" {
		const takesPatterns = false
		return CheckJobs(args, takesPatterns)
	}
	for _, arg := range args {
		if _, err := id.ParseWorldID(arg); err != nil && !IsNumber(arg) {
			return &parse.UsageError{Err: err}
		}
	}
	return nil
}

// TargetHelp ends the help of the commands that use ParseTarget.
const TargetHelp = "JOB is a job name, a job number, or a task or replica such as sweep-42-7 or 42_7."

// ParseTarget parses JOB or JOB/RANK. The job may be a number: see FullName.
func ParseTarget(arg string) (name string, rank *uint32, err error) {
	if number, _, _ := strings.Cut(arg, "/"); IsNumber(number) {
		// A number is no valid name, so a placeholder stands for it while the rank is parsed.
		_, rank, err = parse.WorldOrProc("job" + arg[len(number):])
		if err != nil {
			err = parse.Usagef("%.80q does not specify a valid rank: use a form such as %.20s/0", arg, number)
		}
		return number, rank, err
	}
	return parse.WorldOrProc(arg)
}

// FullName returns the name that a number or a short name stands for. It returns a pattern or an
// unknown name unchanged. If the caller may not read jobs, every name counts as unknown.
func FullName(ctx context.Context, cluster *client.Cluster, arg string) (string, error) {
	if IsPattern(arg) {
		return arg, nil
	}
	found, err := Find(ctx, cluster, arg)
	if !IsNumber(arg) && (IsNotFound(err) || isRefused(err)) {
		return arg, nil
	}
	return client.FoundName(found), err
}

// isRefused reports whether Find failed because the servers refused the caller or the name. The
// command should still send its own request, which works or gets a clearer error.
func isRefused(err error) bool {
	reason := client.RefusalOf(err).GetReason()
	return reason == musterv1.Reason_REASON_NOT_ALLOWED || reason == musterv1.Reason_REASON_INVALID
}

// NameToRead returns the full name for arg in a command that has --stale. A stale read must work
// without a leader, so it looks up only numbers and not short names.
func NameToRead(ctx context.Context, cluster *client.Cluster, arg string, stale bool) (string, error) {
	if stale && !IsNumber(arg) {
		return arg, nil
	}
	return CurrentName(ctx, cluster, arg)
}

// Run returns the full name for arg. If arg is the number of an earlier run of that job, earlier is
// the generation of that run. Otherwise earlier is 0.
func Run(ctx context.Context, cluster *client.Cluster, arg string) (name string, earlier uint64, err error) {
	if !IsNumber(arg) {
		name, err = FullName(ctx, cluster, arg)
		return name, 0, err
	}
	meant, err := findNumber(ctx, cluster, arg)
	if err != nil {
		return "", 0, err
	}
	name = client.FoundName(meant)
	earlier, err = earlierRun(ctx, cluster, name, meant.GetJob().GetGeneration())
	return name, earlier, err
}

// CurrentName returns the full name for arg in a command that reaches only the latest run of a job.
// It refuses the number of an earlier run, since the command would show or change another one.
func CurrentName(ctx context.Context, cluster *client.Cluster, arg string) (string, error) {
	name, earlier, err := Run(ctx, cluster, arg)
	if earlier != 0 {
		return "", fmt.Errorf("%s is an earlier run of job %s, which has ended; give the name for the latest run", arg, name)
	}
	return name, err
}

// FullNames calls NameToRead for each argument.
func FullNames(ctx context.Context, cluster *client.Cluster, args []string, stale bool) (names []string, _ error) {
	for _, arg := range args {
		name, err := NameToRead(ctx, cluster, arg, stale)
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, nil
}

// Absent is the error for a name that has no world, although the cluster knows it. That is a job
// in the history, or a task or replica before its turn or after its world is forgotten.
type Absent struct{ Found *musterv1.FindJobResponse }

// Waits reports whether the task or replica may still get a world.
func (a *Absent) Waits() bool {
	_, ended := client.FoundOutcome(a.Found)
	return !ended && !a.Found.Job.GetOnlyHistory()
}

func (a *Absent) Error() string {
	if a.Waits() {
		return fmt.Sprintf("%s waits for its turn; see 'muster explain %s'", render.FoundSubject(a.Found), a.Found.Job.GetJob())
	}
	return fmt.Sprintf("%s; the cluster keeps no ranks or output of it: see 'muster explain %s'",
		render.FoundSentence(a.Found), client.FoundName(a.Found))
}

// OrAbsent refines err, the error of a request about name. If the request found nothing because
// name has no world, OrAbsent returns an *Absent. Other errors are returned unchanged.
//
// A task or replica may have got its world since the request. OrAbsent then calls retry to repeat
// the request, but only once for each world, since something else may be missing, such as a rank.
func OrAbsent(ctx context.Context, cluster *client.Cluster, err error, name string, generation uint64, retry func() error) error {
	var tried uint64 // the generation of the last world for which the call was repeated
	for IsNotFound(err) {
		found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation})
		if IsAbsent(found) {
			return &Absent{found}
		}
		world := found.GetPart().GetGeneration()
		if world <= tried {
			break
		}
		tried = world
		err = retry()
	}
	return err
}

// FindAbsent returns nil unless the cluster knows a name that has no world.
func FindAbsent(ctx context.Context, cluster *client.Cluster, name string, generation uint64) *Absent {
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation})
	if IsAbsent(found) {
		return &Absent{found}
	}
	return nil
}

// IsAbsent reports whether FindJob has found a name that has no world.
func IsAbsent(found *musterv1.FindJobResponse) bool {
	isPartWithoutWorld := found.GetPart() != nil && found.Part.Generation == 0
	return found.GetJob().GetOnlyHistory() || isPartWithoutWorld
}
