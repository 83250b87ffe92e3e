package batch

import (
	"cmp"
	"context"
	"os"
	"os/user"
	"strconv"
	"strings"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// userNames translates owners to Unix users. Scripts say $USER, so that name stands for the caller,
// whatever its identity is called. Other owners keep their names.
type userNames struct {
	owner string // the caller's name as an owner of jobs
	// isPass means that the caller has a rank's credential: it owns nothing, and sees only its job.
	isPass    bool
	name, uid string            // the caller's Unix account
	uids      map[string]string // caches the uids of other owners
}

// nobodyUID is shown for an owner without an account on this machine.
const nobodyUID = "65534"

func readUserNames(ctx context.Context, cluster *client.Cluster) (*userNames, error) {
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil {
		return nil, err
	}
	return newUserNames(me), nil
}

// noteUnsigned says so if a query for the caller's jobs has omitted some that may be among those.
func (k *call) noteUnsigned(q *jobQuery) {
	if q.omittedUnsigned > 0 {
		k.notef("left out %s without a known submitter; 'squeue -u root,nobody' lists such jobs",
			render.Plural(q.omittedUnsigned, "job"))
	}
}

func newUserNames(me *musterv1.WhoAmIResponse) *userNames {
	u := &userNames{owner: me.Owner, name: unixName(), uid: strconv.Itoa(os.Getuid()), uids: map[string]string{}}
	u.isPass = me.Owner == "" && me.Name != "" && os.Getenv("MUSTER_WORLD") != ""
	return u
}

// unixName returns what scripts call $USER.
func unixName() string { return base.AccountName() }

// unixUserPrefix marks an owner who is known only by the Unix name of the submitter. No identity's
// name begins with it, so a Unix name cannot be mistaken for an identity.
const unixUserPrefix = "\x00"

// isShared reports whether an owner stands for many people: all who use the cluster's secret, or
// all callers of an open cluster.
func isShared(owner string) bool { return owner == "root" || owner == "" }

// submitter returns the Unix name of the submitter; empty if the job has none. Older releases have
// left it only in a label, and only for sbatch.
func (r *jobRow) submitter() string { return cmp.Or(r.job.Submitter, r.record.GetUser()) }

// ownerOf returns the owner of a job. `scancel --me` must not stop the jobs of colleagues who share
// an owner, so their Unix names tell them apart. A job without one belongs to root, or to nobody.
func (u *userNames) ownerOf(r *jobRow) string {
	submitter := cmp.Or(r.submitter(), r.job.Owner, "nobody")
	if isShared(r.job.Owner) && submitter != u.name {
		return unixUserPrefix + submitter
	}
	return r.job.Owner
}

// mayOwn reports whether a job could be that of the caller, or of a colleague with the same owner.
func (u *userNames) mayOwn(r *jobRow) bool {
	return isShared(r.job.Owner) && r.job.Owner == u.owner && r.submitter() == ""
}

func (u *userNames) owns(owner string) bool    { return owner == u.owner || u.isPass }
func (u *userNames) isCaller(name string) bool { return name == u.name || name == u.uid }

// means reports whether a name in --user means an owner.
func (u *userNames) means(name, owner string) bool {
	if u.isCaller(name) {
		return u.owns(owner)
	}
	isSignedByCaller := isShared(owner) && owner == u.owner
	if isSignedByCaller {
		return false
	}
	return name != "" && name == strings.TrimPrefix(owner, unixUserPrefix)
}

// of returns the Unix name and the uid to show for an owner.
func (u *userNames) of(owner string) (name, uid string) {
	if u.owns(owner) {
		return u.name, u.uid
	}
	owner = strings.TrimPrefix(owner, unixUserPrefix)
	if u.uids[owner] == "" {
		u.uids[owner] = nobodyUID
		if account, err := user.Lookup(owner); err == nil {
			u.uids[owner] = account.Uid
		}
	}
	return cmp.Or(owner, "nobody"), u.uids[owner]
}
