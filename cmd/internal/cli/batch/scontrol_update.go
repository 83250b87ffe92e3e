package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An updateKey is a key of `scontrol update`, with the function that reads its value.
type updateKey struct {
	name string
	read func(value string) (jobChange, error)
}

// updateKeys are applied in this order, so a job has its new limits before it is free to start.
var updateKeys = []updateKey{
	{"TimeLimit", readTimeLimit}, {"ArrayTaskThrottle", readThrottle}, {"StartTime", readStartTime}, {"Dependency", readDependency},
}

// updateJob takes words such as JobId=7 and TimeLimit=+30. It changes nothing if a word is invalid.
func (k *call) updateJob(words []string) error {
	idLists, values, err := splitUpdate(words)
	if err != nil {
		return err
	}
	var changes []jobChange
	for _, key := range updateKeys {
		value, isGiven := values[strings.ToLower(key.name)]
		if !isGiven {
			continue
		}
		change, err := key.read(value)
		if err != nil {
			return fmt.Errorf("%s=%.80s: %w", key.name, value, err)
		}
		changes = append(changes, change)
	}
	if changes == nil {
		return errors.New("no changes specified: add a word such as TimeLimit=8:00:00")
	}
	return k.changeJobs(idLists, func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		for _, change := range changes {
			if err := change(ctx, cluster, living); err != nil {
				return err
			}
		}
		return nil
	})
}

// splitUpdate returns the ids of an update, and its values by the names of updateKeys in lower
// case.
func splitUpdate(words []string) (idLists []string, values map[string]string, _ error) {
	values = map[string]string{}
	for len(words) > 0 {
		key, value, hasValue := strings.Cut(words[0], "=")
		words = words[1:]
		if !hasValue && len(words) > 0 { // as in "update job 7"
			value, words = words[0], words[1:]
		}
		switch name := strings.ToLower(key); name {
		case "jobid", "job":
			idLists = append(idLists, value)
		case "timelimit", "arraytaskthrottle", "starttime", "dependency":
			values[name] = value
		case "time":
			values["timelimit"] = value
		case "eligibletime":
			values["starttime"] = value
		case "timelimit+", "timelimit-":
			values["timelimit"] = key[len(key)-1:] + value // TimeLimit+=30 means TimeLimit=+30
		case "nodename", "node", "state", "reason": // `muster drain` would move jobs with --restart, unlike Slurm's
			return nil, nil, errors.New("cannot update a node; for State=DRAIN use 'muster cordon HOST', " +
				"and for State=RESUME 'muster uncordon HOST'")
		default:
			return nil, nil, fmt.Errorf("cannot update %.80s, only the TimeLimit, StartTime, Dependency or ArrayTaskThrottle of a JobId; "+
				"see 'muster world update' and 'muster job scale', or resubmit the job to change its GPUs, CPUs or memory", key)
		}
	}
	return idLists, values, nil
}

func isPending(r *jobRow) bool { return r.state == statePending }

func readStartTime(value string) (jobChange, error) {
	begin, err := parseBegin(value)
	change := &musterv1.DeferRequest_BeginUnixMs{} // 0 means at once, whatever the servers' clock says
	if begin.After(time.Now()) {
		change.BeginUnixMs = begin.UnixMilli()
	}
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		if !slices.ContainsFunc(living, isPending) {
			return slurm.ErrNotPending
		}
		return deferRows(ctx, cluster, living, &musterv1.DeferRequest{Change: change})
	}, err
}

func readDependency(value string) (jobChange, error) {
	if value != "" && value != "0" {
		return nil, errors.New("dependencies can only be removed, with an empty value; to wait for other jobs, submit the job again")
	}
	change := &musterv1.DeferRequest_DropDependencies_{DropDependencies: &musterv1.DeferRequest_DropDependencies{}}
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		switch {
		case !slices.ContainsFunc(living, isPending):
			return slurm.ErrNotPending
		case living[0].isSelected:
			return fmt.Errorf("all elements of an array have the same dependencies; specify JobId=%d", living[0].job.Generation)
		}
		return deferRows(ctx, cluster, living, &musterv1.DeferRequest{Change: change})
	}, nil
}

func readThrottle(value string) (jobChange, error) {
	atOnce, err := slurm.ParseCount(value, 0)
	change := &musterv1.ChangeJobRequest_Scale_{Scale: &musterv1.ChangeJobRequest_Scale{Replicas: uint32(atOnce)}}
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		job := living[0].job
		if job.Kind != musterv1.JobSummary_KIND_ARRAY {
			return errors.New("only an array has an ArrayTaskThrottle; omit it")
		}
		_, err := cluster.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: job.Job, Generation: job.Generation, Change: change})
		return err
	}, err
}

func readTimeLimit(value string) (jobChange, error) {
	newLimit, err := parseNewLimit(value)
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		return changeLimits(living, func(req *musterv1.SetTimeLimitRequest, old time.Duration) error {
			limit, err := newLimit(old)
			if err != nil {
				return err
			}
			req.TimeLimitNs = int64(limit)
			_, err = cluster.SetTimeLimit(ctx, req)
			return err
		})
	}, err
}

// A limitSetter adds the new limit to a request, and sends it. old is the limit that it replaces.
type limitSetter func(_ *musterv1.SetTimeLimitRequest, old time.Duration) error

// changeLimits calls set with the requests that reach all rows of one id. An array may have a
// million waiting elements, so one request for the array changes them all. Further ones correct the
// elements that had other limits. Those requests are also sent beforehand, since an element whose
// correction is refused would be left with the limit of the array.
func changeLimits(living []*jobRow, set limitSetter) error {
	job := living[0].job
	setWaiting := func(name string, old time.Duration) error {
		return set(&musterv1.SetTimeLimitRequest{World: name, Generation: job.Generation, IncludeWaiting: true}, old)
	}
	if job.Kind == musterv1.JobSummary_KIND_ROLES {
		return changeLimitsOfRoles(living[0], set)
	}
	setSingly := func(r *jobRow) (err error) {
		if worlds := r.livingWorlds(); len(worlds) > 0 {
			return changeLimitsOfWorlds(worlds, set)
		}
		for i := 0; i < len(r.indexes) && err == nil; i++ {
			err = setWaiting(taskName(job, r.indexes[i]), r.limit)
		}
		return err
	}
	largest := largestWithoutWorlds(living)
	if largest == nil {
		return changeEachRow(living, setSingly)
	}

	var errOfJob error
	for _, r := range living {
		if isPending(r) && r.limit != largest.limit {
			errOfJob = cmp.Or(errOfJob, setSingly(r))
		}
	}
	if errOfJob == nil {
		errOfJob = setWaiting(job.Job, largest.limit)
	}
	return changeEachRow(living, func(r *jobRow) error {
		if len(r.livingWorlds()) == 0 && r.limit == largest.limit {
			return errOfJob
		}
		return setSingly(r)
	})
}

// changeLimitsOfRoles changes a job of roles. Only a request for the whole job reaches the replicas
// that have no world yet, such as those of a later role.
func changeLimitsOfRoles(r *jobRow, set limitSetter) error {
	worlds, parts := r.livingWorlds(), r.job.Parts
	hasFutureWorlds := int(parts.GetWaiting()+parts.GetRunning()) > len(worlds) && parts.GetWaiting() > 0
	if hasFutureWorlds || len(worlds) == 0 {
		err := set(&musterv1.SetTimeLimitRequest{World: r.job.Job, Generation: r.job.Generation, IncludeWaiting: true}, r.limitOfAllRoles())
		if err != nil {
			return err
		}
	}
	return changeLimitsOfWorlds(worlds, set)
}

func changeLimitsOfWorlds(worlds []*musterv1.WorldView, set limitSetter) (err error) {
	for _, w := range worlds {
		req := &musterv1.SetTimeLimitRequest{World: w.World, Generation: w.Generation}
		err = cmp.Or(err, set(req, time.Duration(w.Spec.GetTimeLimitNs())))
	}
	return err
}

// limitOfAllRoles returns the time limit of a job of roles, or 0 if its roles name different ones.
func (r *jobRow) limitOfAllRoles() time.Duration {
	differs := func(role *musterv1.RoleSpec) bool { return role.World.TimeLimitNs != r.spec.TimeLimitNs }
	if slices.ContainsFunc(r.jobSpec.GetRoles(), differs) {
		return 0
	}
	return r.limit
}

// largestWithoutWorlds returns the row of a whole job that stands for the most elements without a
// world of their own, or nil.
func largestWithoutWorlds(living []*jobRow) (largest *jobRow) {
	for _, r := range living {
		isLarger := largest == nil || len(r.indexes) > len(largest.indexes)
		if isLarger && !r.isSelected && len(r.livingWorlds()) == 0 {
			largest = r
		}
	}
	return largest
}

// parseNewLimit returns a function from the present time limit to the new one. 0 is unlimited.
func parseNewLimit(text string) (func(time.Duration) (time.Duration, error), error) {
	span, adds := strings.CutPrefix(text, "+")
	span, subtracts := strings.CutPrefix(span, "-")
	change, err := slurm.ParseTime(span)
	if subtracts {
		change = -change
	}
	return func(old time.Duration) (time.Duration, error) {
		switch {
		case !adds && !subtracts:
			return change, nil
		case old == 0 || old+change <= 0:
			return 0, errors.New("the job has no time limit, its roles have different ones, or the new limit would not be positive; " +
				"specify TimeLimit without a sign")
		}
		return old + change, nil
	}, err
}
