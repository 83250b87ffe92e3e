package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/transport/smallfile"
)

// A user comes from /etc/passwd, or else from a directory service such as LDAP. An outage of that
// service must not fail the restart of a job, so a user who was found once stays known:
//
//	situation                           the user stays known
//	the service does not answer         for as long as that lasts
//	it answers that there is no user    for accountGrace

const (
	// accountTimeout bounds the wait for a directory service.
	accountTimeout = 10 * time.Second
	// accountValid is how long a lookup holds, so that ranks that start together share it.
	accountValid = 2 * time.Second
	// A slow lookup stays valid for slowFactor times its duration, so that few starts have to wait.
	slowFactor = 10
	// accountGrace is how long a known user outlasts the answer that there is none. getent gives that
	// answer also while a directory service is down.
	accountGrace = 10 * time.Minute

	// defaultUIDMin is the first id of a person on a machine without /etc/login.defs.
	defaultUIDMin = 1000
	// NobodyID is the id of the user and the group without rights.
	NobodyID = 65534
	// systemd's DynamicUser takes ids from firstDynamic on, but skips those that people have.
	firstDynamic = 61184
)

// User is an account for programs, other than that of the agent.
type User struct {
	Name, Home string
	syscall.Credential
	// IsAssigned means that the cluster has chosen the ID for one owner. No database of users has
	// it.
	IsAssigned bool `json:",omitempty"`
	// GroupNames is set only by AccountOfID.
	GroupNames []string `json:"-"`
}

// IsOther reports whether u, which may be nil, differs from the user of this process.
func (u *User) IsOther() bool { return u != nil && int(u.Uid) != os.Geteuid() }

// ErrNoAnswer means that a user may exist although it was not found.
var ErrNoAnswer = errors.New("the directory service of this machine does not answer")

// errUnknownUser begins the error for a name that no source has.
var errUnknownUser = errors.New("there is no user")

// MayAppear reports whether a lookup that has failed with err may succeed once the directory
// service is up.
func MayAppear(err error) bool { return errors.Is(err, errUnknownUser) || errors.Is(err, ErrNoAnswer) }

// Accounts has the Unix users that worlds have asked for. Safe for concurrent use.
type Accounts struct {
	// LookUp finds a user; nil means lookUpAccount.
	LookUp func(ctx context.Context, name string) (*User, error)

	mu     sync.Mutex
	byName map[string]*account
}

// account is the latest lookup of a name. Accounts.mu guards all but done.
type account struct {
	done  chan struct{} // closed when the lookup has ended
	at    time.Time     // when the lookup ended; zero before
	valid time.Duration // how long it holds from then on
	user  *User         // from the last lookup that had an answer
	err   error
	// missedSince is when lookups began to miss a user that was known; zero if the last one did not.
	missedSince time.Time
}

// Known returns the cached user with a name, or nil. It starts no lookup.
func (c *Accounts) Known(name string) *User {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one := c.byName[name]; one != nil {
		return one.user
	}
	return nil
}

// ForgetIfUnknown drops the lookup of a name that has found no user.
func (c *Accounts) ForgetIfUnknown(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one := c.byName[name]; one != nil && one.user == nil {
		delete(c.byName, name)
	}
}

// IsUsed reports whether any world has asked for a user.
func (c *Accounts) IsUsed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byName) > 0
}

// Refresh looks a user up, or shares a recent lookup. While the directory service does not answer,
// its last answer holds, so that its outage ends no job at a restart.
func (c *Accounts) Refresh(ctx context.Context, name string) (*User, error) {
	c.mu.Lock()
	one := c.byName[name]
	shared := one != nil && (one.at.IsZero() || time.Since(one.at) < one.valid)
	if !shared {
		last := cmp.Or(one, &account{})
		one = &account{done: make(chan struct{}), user: last.user, missedSince: last.missedSince}
		if c.byName == nil {
			c.byName = map[string]*account{}
		}
		c.byName[name] = one
		go c.complete(context.WithoutCancel(ctx), one, name) // the stop of one rank must not fail others
	}
	c.mu.Unlock()
	select {
	case <-one.done:
		return one.user, one.err
	case <-ctx.Done():
		return nil, fmt.Errorf("look up user %s: %w (%w)", name, ErrNoAnswer, ctx.Err())
	}
}

// complete runs a lookup.
func (c *Accounts) complete(ctx context.Context, one *account, name string) {
	lookUp := c.LookUp
	began := time.Now()
	if lookUp == nil {
		lookUp = lookUpAccount
	}
	u, err := lookUp(ctx, name)
	c.mu.Lock()
	defer c.mu.Unlock()
	one.record(u, err)
	if one.user != nil {
		one.valid = max(one.valid, slowFactor*time.Since(began))
	}
	close(one.done)
}

// record stores the result of a lookup. A known user is kept if the error may be due to an outage.
func (a *account) record(u *User, err error) {
	a.at = time.Now()
	a.valid = accountValid
	if a.user == nil {
		a.user = u // as at a login, a local user gets in during an outage
	}
	isMissed := errors.Is(err, errUnknownUser)
	if isMissed && a.missedSince.IsZero() {
		a.missedSince = a.at
	}
	isWithinGrace := isMissed && a.at.Sub(a.missedSince) < accountGrace
	mayBeOutage := errors.Is(err, ErrNoAnswer) || isWithinGrace
	if a.user == nil || !mayBeOutage {
		a.user = u
		a.err = err
		a.missedSince = time.Time{}
	}
}

// lookUpAccount finds the account of a person, and refuses those of the system.
func lookUpAccount(ctx context.Context, name string) (*User, error) {
	u, err := LocalAccount(ctx, name)
	if u == nil && err == nil {
		u, err = remoteAccount(ctx, name)
	}
	if u == nil {
		return nil, err
	}
	defs, _ := smallfile.ReadLenient("/etc/login.defs")
	isDynamic, outage := isDynamicUser(ctx, u)
	if outage != nil {
		return nil, outage
	}
	if isDynamic || isSystemUser(u.Uid, defs) {
		return nil, fmt.Errorf("%s is a system user (id %d), and programs run only as the users of people", name, u.Uid)
	}
	return u, err
}

// LocalAccount returns a user of /etc/passwd, or nil. A directory service may give it further
// groups. With ErrNoAnswer, the user has only those of /etc/group.
func LocalAccount(ctx context.Context, name string) (*User, error) {
	found, err := user.Lookup(name)
	if err != nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, accountTimeout)
	defer cancel()
	groups, outage := groupsOf(ctx, name)
	if outage != nil {
		groups, _ = found.GroupIds() // without them it has fewer rights
	}
	u, err := newUser(name, found.HomeDir, append([]string{found.Uid, found.Gid}, groups...))
	if err != nil || errors.Is(outage, exec.ErrNotFound) { // a missing id command is not an outage
		return u, err
	}
	return u, outage
}

// groupsOf returns the ids of the groups that a user gets at a login.
func groupsOf(ctx context.Context, name string) ([]string, error) {
	groups, err := queryAccounts(ctx, "id", "-G", "--", name)
	if err != nil {
		return nil, fmt.Errorf("look up the groups of user %s: %w (id: %w)", name, ErrNoAnswer, cmp.Or(ctx.Err(), err))
	}
	return strings.Fields(groups), nil
}

// remoteAccount queries a directory service, such as LDAP. A static binary needs other programs for
// that.
func remoteAccount(ctx context.Context, name string) (*User, error) {
	ctx, cancel := context.WithTimeout(ctx, accountTimeout)
	defer cancel()
	entry, err := queryAccounts(ctx, "getent", "passwd", "--", name)
	if findsNoEntry(err) {
		return nil, fmt.Errorf("%w %s", errUnknownUser, name)
	}
	if err != nil {
		return nil, fmt.Errorf("look up user %s: %w (getent: %w)", name, ErrNoAnswer, cmp.Or(ctx.Err(), err))
	}
	groups, err := groupsOf(ctx, name)
	if err != nil {
		return nil, err
	}
	const uid, gid, home, count = 2, 3, 5, 7 // the fields of passwd(5)
	line, _, _ := strings.Cut(entry, "\n")
	fields := strings.Split(line, ":")
	if len(fields) != count {
		return nil, fmt.Errorf("look up user %s: getent has printed %d fields instead of %d", name, len(fields), count)
	}
	return newUser(name, fields[home], append([]string{fields[uid], fields[gid]}, groups...))
}

// findsNoEntry reports whether getent has failed because the entry, or getent itself, is missing.
func findsNoEntry(err error) bool {
	const keyNotFound = 2
	return exitedWith(err, keyNotFound) || errors.Is(err, exec.ErrNotFound)
}

func exitedWith(err error, code int) bool {
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	return hasExited && exit.ExitCode() == code
}

// isDynamicUser reports whether systemd has created u for a service.
func isDynamicUser(ctx context.Context, u *User) (bool, error) {
	if u.Uid < firstDynamic || u.Uid >= NobodyID {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, accountTimeout)
	defer cancel()
	const badArguments = 1 // a getent without -s has no NSS modules, so it finds no dynamic users
	_, err := queryAccounts(ctx, "getent", "-s", "systemd", "passwd", "--", u.Name)
	switch {
	case err == nil:
		return true, nil
	case findsNoEntry(err), exitedWith(err, badArguments):
		return false, nil
	}
	return false, fmt.Errorf("look up user %s in systemd: %w (getent: %w)", u.Name, ErrNoAnswer, cmp.Or(ctx.Err(), err))
}

// queryAccounts returns the output of a command.
func queryAccounts(ctx context.Context, program string, args ...string) (string, error) {
	var out ToolOutput
	err := runQuery(ctx, &out, program, args...)
	return string(out), err
}

// runQuery runs a command, which gets none of the agent's credentials.
func runQuery(ctx context.Context, out io.Writer, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.Dir = "/"
	cmd.Stdout = out
	cmd.WaitDelay = time.Second
	return cmd.Run()
}

// newUser parses the ids of a user: its own, that of its group, and those of further groups.
func newUser(name, home string, ids []string) (*User, error) {
	numbers := make([]uint32, len(ids))
	for i, text := range ids {
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil || n == 1<<32-1 { // this is -1, which the kernel reads as "leave the id unchanged"
			return nil, fmt.Errorf("user %s has the invalid id %.20q", name, text)
		}
		numbers[i] = uint32(n)
	}
	u := &User{Name: name, Home: cmp.Or(home, "/")}
	u.Uid, u.Gid, u.Groups = numbers[0], numbers[1], numbers[2:]
	return u, nil
}

// isSystemUser reports whether an id is not that of a person, given the text of /etc/login.defs.
func isSystemUser(uid uint32, loginDefs string) bool {
	uidMin := uint64(defaultUIDMin)
	for line := range strings.Lines(loginDefs) {
		if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == "UID_MIN" {
			if n, err := strconv.ParseUint(fields[1], 0, 32); err == nil {
				uidMin = n
			}
		}
	}
	const nfsNobody = 1<<32 - 2
	isNobody := uid == NobodyID || uid == 1<<16-1 || uid == nfsNobody
	return uid == 0 || uint64(uid) < uidMin || isNobody
}
