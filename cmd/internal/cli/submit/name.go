package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// If another team holds the name of a job with `--name lab`, the job gets a number, and lab becomes
// its short name: an alias in its owner's commands. lookup/short_name.go has the details.
//
// The servers decide that in one step (fsm/rules_world_naming.go). Only under older rules does the
// client look first, and then two submissions at once can make two jobs:
//
//	the name                                  the request is for
//	is the short name of the caller's lab-7   lab-7, so it repeats or replaces that job, or is refused
//	is held by a job that the caller sees     lab, likewise
//	is held by a job of another team          lab-%j, with lab as its short name
//	is free                                   lab
//
// The third case shows only in the refusal of a request for lab. An array or a job of roles also
// needs the names of its parts, and only the cluster can check those.

// A naming is the part of a request that names its job.
type naming struct {
	name     string
	numbered bool   // the cluster adds a number to the name
	short    string // the short name; empty for none
}

// labels returns the given labels plus the label that records the short name, sorted by key.
func (n naming) labels(given []*musterv1.Label) []*musterv1.Label {
	short := lookup.ShortNameLabel(n.short)
	labels := slices.DeleteFunc(slices.Clone(given), func(l *musterv1.Label) bool { return l.Key == short.Key })
	labels = append(labels, short)
	slices.SortFunc(labels, func(a, b *musterv1.Label) int { return cmp.Compare(a.Key, b.Key) })
	return labels
}

// sendWorld creates a world. The answer has the world's name if that differs from the request's.
func sendWorld(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.UpsertWorldRequest,
) (*musterv1.UpsertWorldResponse, error) {
	req := proto.CloneOf(given)
	req.NumberIfTaken, req.Submitter = true, base.AccountName()
	isUnderstood, err := cluster.Understands(ctx, req)
	if err != nil {
		return nil, err
	}
	if !isUnderstood {
		return sendWorldToOldRules(ctx, cmd, cluster, given)
	}
	created, err := submitAsWorld(ctx, cluster, req)
	if req.Numbered {
		return created, err
	}
	if created.GetChanged() {
		noteShortName(cmd, req.Spec.World, cmp.Or(created.World, req.Spec.World))
	}
	return created, explainTakenName(cmd, req.Spec.World, err)
}

// sendJob creates an array or a job of roles.
func sendJob(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.SubmitJobRequest,
) (*musterv1.SubmitJobResponse, error) {
	req := proto.CloneOf(given)
	req.NumberIfTaken, req.Submitter = true, base.AccountName()
	isUnderstood, err := cluster.Understands(ctx, req)
	if err != nil {
		return nil, err
	}
	if !isUnderstood {
		return sendJobToOldRules(ctx, cmd, cluster, given)
	}
	created, err := cluster.SubmitJob(ctx, req)
	if req.Numbered {
		return created, err
	}
	if created.GetChanged() {
		noteShortName(cmd, req.Spec.Job, created.Job)
	}
	return created, explainTakenName(cmd, req.Spec.Job, err)
}

// noteShortName tells the user if a job has got another name than the requested one.
func noteShortName(cmd *cobra.Command, requested, name string) {
	if name != requested {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: the name %s is taken, so this job is %s; in your commands, %[1]s means this job\n",
			requested, render.OneLine(name))
	}
}

// sendWorldToOldRules is sendWorld for servers that give no short names.
func sendWorldToOldRules(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.UpsertWorldRequest,
) (created *musterv1.UpsertWorldResponse, err error) {
	if given.Numbered {
		return submitAsWorld(ctx, cluster, given)
	}
	err = sendNamed(ctx, cmd, cluster, given.Spec.World, func(n naming) (string, error) {
		req := proto.CloneOf(given)
		if n.short != "" {
			req.Spec.World, req.Numbered = n.name, n.numbered
			req.ReplaceEnded = req.ReplaceEnded && !n.numbered
			req.Labels = n.labels(req.Labels)
		}
		created, err = submitAsWorld(ctx, cluster, req)
		if err == nil && n.short != "" {
			created.World = cmp.Or(created.World, n.name)
		}
		return created.GetWorld(), err
	})
	return created, err
}

// submitAsWorld calls UpsertWorld, and names the operation "submit job" in its error.
func submitAsWorld(
	ctx context.Context, cluster *client.Cluster, req *musterv1.UpsertWorldRequest,
) (*musterv1.UpsertWorldResponse, error) {
	created, err := cluster.UpsertWorld(ctx, req)
	if failed, ok := errors.AsType[*client.Error](err); ok {
		failed.Op = "submit job"
	}
	return created, err
}

// sendJobToOldRules is sendJob for those servers. A short name becomes a label of the first role.
func sendJobToOldRules(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, given *musterv1.SubmitJobRequest,
) (created *musterv1.SubmitJobResponse, err error) {
	if given.Numbered {
		return cluster.SubmitJob(ctx, given)
	}
	err = sendNamed(ctx, cmd, cluster, given.Spec.Job, func(n naming) (string, error) {
		req := proto.CloneOf(given)
		if n.short != "" {
			req.Spec.Job, req.Numbered = n.name, n.numbered
			req.ReplaceEnded = req.ReplaceEnded && !n.numbered
			req.Spec.Roles[0].Labels = n.labels(req.Spec.Roles[0].Labels)
		}
		created, err = cluster.SubmitJob(ctx, req)
		return created.GetJob(), err
	})
	return created, err
}

// sendNamed submits a job under the name that the table above gives it. send makes one request,
// and returns the name in its answer.
func sendNamed(
	ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, name string, send func(naming) (string, error),
) error {
	found, err := lookup.FindName(ctx, cluster, name)
	if err != nil && !lookup.IsNotFound(err) && !lookup.CannotFind(err) {
		return err
	}
	isHeldVisibly := found.GetJob() != nil && !found.Job.GetOnlyHistory()
	// A short name is of no use if it would mean another job, or if the servers cannot find it.
	mayNumber := !isHeldVisibly && !lookup.CannotFind(err)

	n := naming{name: name}
	if isHeldVisibly && client.FoundName(found) != name {
		n = naming{name: client.FoundName(found), short: name}
	}
	_, refused := send(n)
	if !mayNumber || !isHeldByOtherTeam(refused) {
		return explainTakenName(cmd, name, refused)
	}

	numbered, err := send(naming{name: lookup.Stem(name), numbered: true, short: name})
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_UNSUPPORTED {
		return fmt.Errorf("%w; adding a number to the name also failed: %w", refused, err)
	}
	if err == nil {
		noteShortName(cmd, name, numbered)
	}
	return err
}

// isHeldByOtherTeam reports whether a job is refused because another team holds its name.
func isHeldByOtherTeam(err error) bool {
	return isAboutName(err) && base.DetailOf(err).GetCode() == musterv1.Detail_CODE_NAME_OF_OTHER_TEAM
}

// isAboutName reports whether a job is refused because another one has a name that it needs.
func isAboutName(err error) bool {
	if failed, ok := errors.AsType[*client.Error](err); ok && failed.OutcomeUnknown {
		return false // an earlier attempt may have created the job, which the error must still say
	}
	switch client.RefusalOf(err).GetReason() {
	case musterv1.Reason_REASON_WORLD_ENDED, musterv1.Reason_REASON_WORLD_STOPPING, musterv1.Reason_REASON_ALREADY_EXISTS:
		return true
	}
	switch base.DetailOf(err).GetCode() {
	case musterv1.Detail_CODE_NAME_OF_OTHER_TEAM, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, musterv1.Detail_CODE_SPEC_DIFFERS:
		return true
	}
	return false
}
