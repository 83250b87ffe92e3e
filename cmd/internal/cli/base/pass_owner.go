package base

import (
	"context"
	"fmt"
	"os"
	"slices"

	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/input"
	"muster/transport/loginsocket"
	"muster/transport/tlsconf"
)

// The credential of a job's owner.
//
// The account of a rank may be shared, so its files may have anybody's login, or the secret of the
// machine. The cluster therefore names the owner of the job and the identity of each candidate, and
// only a match is used. A candidate goes to the rank's servers, and only after they have proved
// that they belong to its cluster.
//
// This prevents mistakes, and protects no file: a program can read whatever its account can.

// rootOwner is the owner of the jobs that were submitted with the cluster's secret.
const rootOwner = "root"

// noOwnerError says why this account has no credential of the job's owner, and what to do.
type noOwnerError string

func (e noOwnerError) Error() string { return string(e) }

// findOwner returns a client with the identity of the job's owner, or a noOwnerError. Any other
// error means that the cluster has not answered, or has refused the pass.
func (r rank) findOwner(ctx context.Context) (*client.Client, error) {
	job, err := viewWorld(ctx, r.pass.Cluster(), r.world)
	if err != nil {
		return nil, fmt.Errorf("find the owner of this job: %w", err)
	}
	candidates, problem := r.candidates(job)
	for _, cfg := range candidates {
		muster, err := r.c.NewClient(cfg)
		if err != nil && cfg.UnixLogin {
			problem = err.Error()
			continue
		}
		if err != nil {
			return nil, err
		}
		me, err := muster.Cluster().WhoAmI(ctx, &musterv1.WhoAmIRequest{})
		if err == nil && isOwner(me, job) {
			return muster, nil
		}
		_ = muster.Close()
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		if refusal := client.RefusalOf(err); refusal.GetFinal() { // it has expired, or was revoked
			problem = refusal.GetMessage()
		}
	}
	return nil, explainNoOwner(job.GetOwner(), problem)
}

// viewWorld returns the living world with a name; nil if the caller sees none.
func viewWorld(ctx context.Context, cluster *client.Cluster, name string) (*musterv1.WorldView, error) {
	view, err := cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{name}, OmitProcs: true})
	if len(view.GetWorlds()) == 0 {
		return nil, err
	}
	return view.Worlds[0], nil
}

// candidates returns the credentials of this Unix account that may belong to the owner of job: the
// latest login first, and the Unix login last. If a file cannot be used, problem is the reason.
func (r rank) candidates(job *musterv1.WorldView) (all []client.Config, problem string) {
	cfg := r.c.Access
	switch job.GetOwner() {
	case "": // a caller without a credential has submitted the job, so the cluster was open
		if !r.c.isInsecure() {
			return nil, ""
		}
		cfg.Token = "none" // This overrides the pass. An insecure client ignores a malformed token.
		return []client.Config{cfg}, ""
	case rootOwner:
		keys, _, err := tlsconf.FindKeyring("")
		if err == nil {
			err = keys.Reload()
		}
		if err != nil {
			return nil, err.Error()
		}
		cfg.Keys = keys
		return []client.Config{cfg}, ""
	}
	logins, err := client.ReadLogins(client.LoginsPath())
	if err != nil {
		problem = err.Error()
	}
	for _, login := range slices.Backward(logins) {
		cfg.Token = login.Token.Text()
		all = append(all, cfg)
	}
	if job.GetUnixUser() != "" && !r.c.isInsecure() && loginsocket.IsOffered() {
		cfg.Token, cfg.UnixLogin = "", true
		all = append(all, cfg)
	}
	return all, problem
}

func (c *Globals) isInsecure() bool {
	return c.Access.Insecure || input.IsTrue(os.Getenv("MUSTER_INSECURE"))
}

// isOwner reports whether the identity me owns job, which may be nil. The name of an identity can
// be reused, so the team and the Unix user must fit too. The token may differ, since a person who
// renews a login gets a new token.
func isOwner(me *musterv1.WhoAmIResponse, job *musterv1.WorldView) bool {
	grant := me.GetGrant()
	coversTeam := grant.GetTeam() == "" || grant.GetTeam() == job.GetTeam()
	hasUnixUser := job.GetUnixUser() == "" || job.GetUnixUser() == grant.GetUnixUser()
	return job != nil && me.GetOwner() == job.GetOwner() && coversTeam && hasUnixUser
}

// explainNoOwner builds the error for a missing credential of owner. It suggests only remedies that
// need no operator. problem is an optional detail.
func explainNoOwner(owner, problem string) noOwnerError {
	lack := fmt.Sprintf("%s has no valid login of the job's owner %s", client.LoginsPath(), owner)
	remedy := "set MUSTER_TOKEN_FILE to a copy of the file muster/logins that 'muster login' wrote for you"
	switch owner {
	case "":
		lack = "the job has no owner whose login could be used"
	case rootOwner:
		lack = "this account lacks the cluster's secret, with which the job was submitted"
		remedy = "give --secret-file, set MUSTER_TOKEN_FILE to a file with a token or a login"
	}
	if problem != "" {
		lack += " (" + problem + ")"
	}
	return noOwnerError(lack + "; " + remedy + ", or run this outside the job")
}

// warnIfNotOwner warns in a session of exec, shell or ssh if the account's own credential is not
// that of the job's owner. Such a session has no pass. Its commands have always used whatever login
// the account has, and scripts may rely on that.
func (c *Globals) warnIfNotOwner(cluster *client.Cluster) {
	world := os.Getenv("MUSTER_WORLD")
	isSession := world != "" && os.Getenv("MUSTER_RUN") != "" && os.Getenv("MUSTER_TOKEN") == ""
	if !isSession || c.namesCredential() || c.Servers != os.Getenv("MUSTER_SERVERS") {
		return
	}
	ctx, cancel := context.WithTimeout(c.root.Context(), c.Timeout)
	defer cancel()
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil || me.GetOwner() == "" { // the command reports a lasting error
		return
	}
	if job, err := viewWorld(ctx, cluster, world); err == nil && !isOwner(me, job) {
		parse.Warn(c.root.ErrOrStderr(), fmt.Sprintf(
			"this command acts as %s, who does not own the job %s in which it runs; set MUSTER_TOKEN_FILE to a file with your own login",
			me.GetOwner(), world))
	}
}
