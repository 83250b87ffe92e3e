package lookup

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// IsNumber reports whether an argument is the bare number of a numbered name. No name has that
// form.
func IsNumber(arg string) bool { return arg != "" && strings.Trim(arg, "0123456789") == "" }

// IsPattern reports whether an argument has wildcards.
func IsPattern(arg string) bool { return strings.ContainsAny(arg, "*?[") }

// CheckJobs accepts names and numbers, and patterns if a command takes those.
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

// NamesOrNumbers accepts any number of names of worlds or jobs, and numbers of jobs.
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
const TargetHelp = "JOB is a job, the number at the end of its name, or a task or replica such as sweep-42-7."

// ParseTarget parses JOB or JOB/RANK. The job may be a number: see FullName.
func ParseTarget(arg string) (name string, rank *uint32, err error) {
	if number, _, _ := strings.Cut(arg, "/"); IsNumber(number) {
		// A number is no valid name, so a placeholder stands for it while the rank is parsed.
		_, rank, err = parse.WorldOrProc("job" + arg[len(number):])
		if err != nil {
			err = parse.Usagef("%.80q names no rank: give one such as %.20s/0", arg, number)
		}
		return number, rank, err
	}
	return parse.WorldOrProc(arg)
}

// FullName returns the name that a number or a short name stands for. It returns a pattern or an
// unknown name unchanged. If the servers cannot find jobs, every name counts as unknown.
func FullName(ctx context.Context, cluster *client.Cluster, arg string) (string, error) {
	if IsPattern(arg) {
		return arg, nil
	}
	found, err := Find(ctx, cluster, arg)
	if !IsNumber(arg) && (IsNotFound(err) || CannotFind(err)) {
		return arg, nil
	}
	return client.FoundName(found), IfTooOld(err, "the full name")
}

// CannotFind reports whether the servers are too old for Find, or refuse the caller or the name.
// The command's own call then works, or has the better error.
func CannotFind(err error) bool {
	switch client.RefusalOf(err).GetReason() {
	case musterv1.Reason_REASON_UNSUPPORTED, musterv1.Reason_REASON_NOT_ALLOWED, musterv1.Reason_REASON_INVALID:
		return true
	}
	return status.Code(err) == codes.Unimplemented
}

// NameToRead is FullName for a command that has --stale. Such a read must work without a leader,
// so it knows no short names.
func NameToRead(ctx context.Context, cluster *client.Cluster, arg string, stale bool) (string, error) {
	if stale && !IsNumber(arg) {
		return arg, nil
	}
	return FullName(ctx, cluster, arg)
}

// Run is FullName for a command that can act on an earlier run of a job. If arg is the number of
// such a run, earlier is its generation. Otherwise earlier is 0.
func Run(ctx context.Context, cluster *client.Cluster, arg string) (name string, earlier uint64, err error) {
	if !IsNumber(arg) {
		name, err = FullName(ctx, cluster, arg)
		return name, 0, err
	}
	meant, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: arg})
	if err != nil {
		return "", 0, IfTooOld(err, "the full name")
	}
	name = client.FoundName(meant)
	latest, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name})
	if err != nil && !IsNotFound(err) { // the name of a deleted job means nothing
		return "", 0, err
	}
	if generation := meant.GetJob().GetGeneration(); generation < latest.GetJob().GetGeneration() {
		earlier = generation
	}
	return name, earlier, nil
}

// CurrentName is FullName for a command that changes a job. It refuses the number of an earlier
// run, since the name means a later one now.
func CurrentName(ctx context.Context, cluster *client.Cluster, arg string) (string, error) {
	name, earlier, err := Run(ctx, cluster, arg)
	if earlier != 0 {
		return "", fmt.Errorf("%s is an earlier run of job %s, which has ended; give the name for the latest run", arg, name)
	}
	return name, err
}

// FullNames is NameToRead for several arguments.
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

// IfTooOld replaces the error of servers that lack FindJob and ListJobs, and names a substitute.
func IfTooOld(err error, substitute string) error {
	if status.Code(err) == codes.Unimplemented {
		return fmt.Errorf("cannot look up jobs: the servers are too old for that; upgrade them, or use %s", substitute)
	}
	return err
}

// Absent is the error for a name that has no world, although the cluster knows it. That is a job
// in the history, or a task or replica before its turn or after its world is forgotten.
type Absent struct{ Found *musterv1.FindJobResponse }

// Waits reports whether it may still get a world.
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

// OrAbsent returns an *Absent if that is why a call has not found a name, and otherwise err.
//
// A task or replica may have got its world since the call, so that err is out of date. OrAbsent
// then repeats the call with again. It does so once for each world, since the call may have missed
// something else, such as a rank.
func OrAbsent(ctx context.Context, cluster *client.Cluster, err error, name string, generation uint64, again func() error) error {
	var tried uint64 // the generation of the last world for which the call was repeated
	for IsNotFound(err) {
		found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation}) // older servers lack it
		if IsAbsent(found) {
			return &Absent{found}
		}
		world := found.GetPart().GetGeneration()
		if world <= tried {
			break
		}
		tried = world
		err = again()
	}
	return err
}

// FindAbsent returns nil unless the cluster knows a name that has no world.
func FindAbsent(ctx context.Context, cluster *client.Cluster, name string, generation uint64) *Absent {
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation}) // older servers lack it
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
