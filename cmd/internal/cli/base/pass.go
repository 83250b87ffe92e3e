package base

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Commands inside a job: with which credential do they run?
//
// A rank's pass, the token in MUSTER_TOKEN, can only read and requeue its own job. A command that
// needs more runs with a credential of the job's owner, if this account has one (pass_owner.go).
// The choice comes before the command's first request, so no request is sent with both.
//
//	command                            runs with   if the account has no credential of the owner
//	one that names a credential        that credential
//	one of passSuffices                the pass
//	a read of the rank's own job       the pass
//	a requeue of that job or task      the pass
//	one of keepsScope without a name   the pass    it warns, with or without such a credential
//	a read with --stale                the pass    likewise, since finding the owner needs a leader
//	any other read of jobs             the owner   it runs with the pass, and warns
//	any other command                  the owner   it runs with the pass, and fails with remedies
//
// _owner.py does the same in Python. The Go SDK uses only the credential that its Config describes.

var (
	// passSuffices has the commands that work with any pass.
	passSuffices = []string{
		"whoami", "status", "alarm list", "access ca", "cluster members", "cluster settings", "cluster upgrade-check",
	}
	// readsJobs has the commands that omit, without an error, the jobs that the caller may not see.
	readsJobs = []string{
		"jobs", "logs", "stats", "explain", "ps", "wait", "address", "view", "watch",
		"job list", "job get", "job wait", "world list", "world get", "world wait", "world dump", "world history",
	}
	// readsEnded has the reads that also need ended tasks and replicas, which a pass does not see.
	readsEnded = []string{"logs", "stats", "explain", "world history"}
	// keepsScope has the reads with which programs find and follow their own ranks. Other jobs would
	// mislead those programs.
	keepsScope = []string{"view", "watch"}
)

const onlyOwnJob = "this shows only what the pass of this rank may see, which is its own job"

// namesCredential reports whether the user has chosen a credential, which then outranks a pass.
func (c *Globals) namesCredential() bool {
	return cmp.Or(c.Access.CertFile, c.Access.Token, c.Access.TokenFile, c.Access.SecretFile, os.Getenv("MUSTER_TOKEN_FILE")) != ""
}

// worldOfPass returns the world of the rank, if a client would use that rank's pass by default.
func (c *Globals) worldOfPass() (world string, ok bool) {
	login, err := client.ParseLogin(os.Getenv("MUSTER_TOKEN"))
	if err != nil || c.namesCredential() {
		return "", false
	}
	run, ok := login.Token.Run()
	return run.World, ok
}

// rank is a command that runs with the environment of a rank.
type rank struct {
	c     *Globals
	cmd   *cobra.Command
	world string
	pass  *client.Client
}

// run calls do with the client that the table above names.
func (r rank) run(do func(*client.Client) error) error {
	ctx, cancel := context.WithTimeout(r.cmd.Context(), r.c.Timeout)
	defer cancel()
	names := r.namedJobs()
	switch {
	case r.isOneOf(passSuffices):
		return do(r.pass)
	case r.isOneOf(readsJobs) && r.areOwnJob(ctx, names):
		return do(r.pass)
	case r.cmd.Name() == "requeue" && r.mayRequeue(ctx, names):
		return do(r.pass)
	case r.isOneOf(keepsScope) && len(names) == 0:
		parse.Warn(r.cmd.ErrOrStderr(), onlyOwnJob+"; name other jobs to see them")
		return do(r.pass)
	case r.isOneOf(readsJobs) && r.isStale():
		parse.Warn(r.cmd.ErrOrStderr(), onlyOwnJob+"; omit --stale to see others")
		return do(r.pass)
	}
	owner, err := r.findOwner(ctx)
	if missing, ok := errors.AsType[noOwnerError](err); ok {
		return r.runWithoutOwner(do, missing)
	}
	if err != nil {
		return err
	}
	defer owner.Close()
	return do(owner)
}

// runWithoutOwner tries a command with the pass, and reports why it has no better credential.
func (r rank) runWithoutOwner(do func(*client.Client) error, missing noOwnerError) error {
	warning := fmt.Sprintf("%s: %v", onlyOwnJob, missing)
	if r.isOneOf(readsJobs) {
		parse.Warn(r.cmd.ErrOrStderr(), warning) // first, since a wait for a hidden job may never end
		return do(r.pass)
	}
	if err := do(r.pass); err != nil {
		return &passError{err, missing}
	}
	parse.Warn(r.cmd.ErrOrStderr(), warning) // for example, cancel has found nothing to select
	return nil
}

// passError is the failure of a command that had only a pass.
type passError struct {
	err     error
	missing noOwnerError
}

func (e *passError) Error() string {
	failure := withoutTokenAdvice(e.err)
	return fmt.Sprintf("%s; a pass only reads its own job, and %v", failure, e.missing)
}

func (e *passError) Unwrap() error { return e.err }

func (r rank) isOneOf(commands []string) bool {
	_, command, _ := strings.Cut(r.cmd.CommandPath(), " ")
	return slices.Contains(commands, command)
}

func (r rank) isStale() bool {
	stale := r.cmd.Flag("stale")
	return stale != nil && stale.Value.String() == "true"
}

// namedJobs returns the jobs that the command line names, each as JOB or JOB/RANK.
func (r rank) namedJobs() []string {
	switch r.cmd.Name() {
	case "view":
		worlds, _ := r.cmd.Flags().GetStringArray("world") // the flag exists
		return worlds
	case "address":
		return []string{cmp.Or(r.cmd.Flag("job").Value.String(), os.Getenv("MUSTER_JOB"))}
	}
	return r.cmd.Flags().Args()
}

// areOwnJob reports whether names is not empty and the pass can read every job in it. Checking the
// rank's own world takes no request, since thousands of ranks may poll that world.
func (r rank) areOwnJob(ctx context.Context, names []string) bool {
	needsEnded := r.isOneOf(readsEnded) && !r.isStale()
	for _, name := range names {
		name, _, _ = strings.Cut(name, "/")
		passSeesJob := name == os.Getenv("MUSTER_JOB") && !needsEnded
		if name == r.world || passSeesJob {
			continue
		}
		if needsEnded || r.isStale() {
			return false
		}
		if _, err := r.pass.Cluster().FindJob(ctx, &musterv1.FindJobRequest{Name: name}); err != nil {
			return false
		}
	}
	return len(names) > 0
}

// mayRequeue reports whether the pass may requeue everything in names. A pass may requeue its own
// world, and also its whole job unless the job is an array.
func (r rank) mayRequeue(ctx context.Context, names []string) bool {
	for _, name := range names {
		if name == r.world {
			continue
		}
		found, err := r.pass.Cluster().FindJob(ctx, &musterv1.FindJobRequest{Name: name})
		if err != nil || found.Part != nil || found.Job.GetKind() == musterv1.JobSummary_KIND_ARRAY {
			return false
		}
	}
	return true
}
