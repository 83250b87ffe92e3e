package batch

import (
	"cmp"
	"os"
	"os/user"
	"strconv"
	"strings"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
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

func newUserNames(me *musterv1.WhoAmIResponse) *userNames {
	u := &userNames{owner: me.Owner, name: unixName(), uid: strconv.Itoa(os.Getuid()), uids: map[string]string{}}
	u.isPass = me.Owner == "" && me.Name != "" && os.Getenv("MUSTER_WORLD") != ""
	return u
}

// unixName returns what scripts call $USER.
func unixName() string {
	if name := os.Getenv("USER"); name != "" {
		return strings.ToValidUTF8(name, "?")
	}
	if account, err := user.Current(); err == nil {
		return account.Username
	}
	return strconv.Itoa(os.Getuid())
}

// unixUserPrefix marks an owner who is known only by the Unix name in a job's label. No identity's
// name begins with it, so a Unix name cannot be mistaken for an identity.
const unixUserPrefix = "\x00"

// ownerOf returns the owner of a job. All who use the cluster's secret are root to the cluster, yet
// `scancel --me` must not stop the jobs of colleagues. So their Unix names tell them apart.
func (u *userNames) ownerOf(r *jobRow) string {
	const holderOfSecret = "root"
	submitter := r.label(slurm.LabelUser)
	if r.job.Owner == holderOfSecret && submitter != "" && submitter != u.name {
		return unixUserPrefix + submitter
	}
	return r.job.Owner
}

func (u *userNames) owns(owner string) bool    { return owner == u.owner || u.isPass }
func (u *userNames) isCaller(name string) bool { return name == u.name || name == u.uid }

// means reports whether a name in --user means an owner.
func (u *userNames) means(name, owner string) bool {
	if u.isCaller(name) {
		return u.owns(owner)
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
