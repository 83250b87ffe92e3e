package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/internal/host/uploads"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// users chooses the account of a program: the Unix user of its world, else the agent's --user, else
// the agent's own account. The ID that the cluster has assigned to an owner replaces that of
// --user.
type users struct {
	state    *statedir.Dir
	fallback *machine.User // Config.User
	ownOnly  bool          // Config.OwnUser
	guards   bool          // Config.GuardsAccount
	homes    string        // the parent of the homes of assigned IDs; empty = all owners share fallback
	accounts machine.Accounts
	// latest caches the fallback user with its present groups. Unlike accounts, it allows system
	// users.
	latest machine.Accounts
}

// fallsBackByName reports whether an order runs as the --user, and that flag has no ":GROUP" part.
func (all *users) fallsBackByName(order *musterv1.SpawnOrder) bool {
	return order.GetUnixUser() == "" && all.fallback != nil && !strings.Contains(all.fallback.Name, ":")
}

// refreshFallback looks up the groups of --user if an order needs them. The agent skips that lookup
// at its own start, which must not wait for a directory service.
func (all *users) refreshFallback(ctx context.Context, order *musterv1.SpawnOrder) {
	if all.fallsBackByName(order) {
		_, _ = all.latest.Refresh(ctx, all.fallback.Name) // after an error, the groups of /etc/group apply
	}
}

// noUserError says why this host cannot run programs as a Unix user. It is a client.ErrNoUser.
type noUserError struct{ error }

func (noUserError) Is(target error) bool { return target == client.ErrNoUser }

// runsAsRoot reports whether a program without a Unix user would run as root.
func (all *users) runsAsRoot() bool {
	return all.fallback == nil && all.state.Machine().IsRoot()
}

// features returns the features that depend on how the agent was started.
func (all *users) features() (features []string) {
	canChangeUser := all.state.Path() != "" || !all.state.Machine().IsRoot() // root needs a state directory for that
	if all.ownOnly || canChangeUser {
		features = append(features, "unix-users") // it knows SpawnOrder.UnixUser
	}
	if !all.runsAsRoot() {
		features = append(features, "unprivileged")
	}
	return features
}

// ofOrder returns the account of the program of an order; nil means that of the agent. It does not
// block after checkUser has accepted the order.
func (all *users) ofOrder(order *musterv1.SpawnOrder) (*machine.User, error) {
	name := order.GetUnixUser()
	switch {
	case name == "" && order.GetUnprivileged() && all.runsAsRoot():
		return nil, errors.New("its owner has no Unix user, and this agent would run it as root; start the agent with --user")
	case name == "" && order.GetFromStranger() && all.guards:
		return nil, noUserError{errors.New("the agent would run the job under its own account; start it with --user")}
	case all.fallsBackByName(order):
		if u := all.latest.Known(all.fallback.Name); u != nil && u.Uid == all.fallback.Uid {
			return all.forOwner(order, u), nil
		}
		return all.forOwner(order, all.fallback), nil
	case name == "" || all.ownOnly:
		return all.forOwner(order, all.fallback), nil
	}
	if u := all.accounts.Known(name); u != nil {
		return usableUser(u, nil)
	}
	return usableUser(all.accounts.Refresh(context.Background(), name))
}

// forOwner returns the account of --user, which may be nil, with the ID of an order's owner if that
// has one. The groups stay, so that files which an administrator has opened to them are shared.
func (all *users) forOwner(order *musterv1.SpawnOrder, shared *machine.User) *machine.User {
	id := order.GetAccountId()
	if shared == nil || id == 0 || all.homes == "" {
		return shared
	}
	name := fmt.Sprint("muster-", id)
	credential := syscall.Credential{Uid: id, Gid: shared.Gid, Groups: shared.Groups}
	return &machine.User{Name: name, Home: filepath.Join(all.homes, name), Credential: credential, IsAssigned: true}
}

// provideHome creates the home of an assigned ID, and does nothing for other accounts. u may be
// nil.
func (all *users) provideHome(u *machine.User) error {
	if u == nil || !u.IsAssigned {
		return nil
	}
	err := uploads.CheckDir(filepath.Dir(all.homes), all.state.Path())
	if err == nil {
		err = all.state.Machine().MakeHome(u)
	}
	if errors.Is(err, syscall.EINVAL) { // as in a user namespace with 65,536 IDs
		return noUserError{fmt.Errorf("this machine cannot use the user ID %d; "+
			"give the owner a --unix-user, or start the agent with --separate-owners=false", u.Uid)}
	}
	if err != nil {
		return unwellError{fmt.Errorf("cannot create a home in %s: %w; mend that, or give another --upload-dir", all.homes, err)}
	}
	return nil
}

// sharesAccount reports whether the jobs of other people run under the account of an order. u is
// that account; nil means the agent's.
func (all *users) sharesAccount(order *musterv1.SpawnOrder, u *machine.User) bool {
	lacksOwnUser := order.GetUnixUser() == "" // so it runs as the --user of this or an earlier agent, if any
	if u == nil {
		return lacksOwnUser && order.GetUnprivileged() && !all.ownOnly
	}
	isFallback := all.fallback != nil && u.Uid == all.fallback.Uid
	return !u.IsAssigned && (lacksOwnUser || isFallback)
}

// usableUser checks that this agent can run programs as the user that a lookup has returned, and
// classifies the error. It returns a nil user if the agent already runs as that user.
func usableUser(u *machine.User, err error) (*machine.User, error) {
	switch own := os.Geteuid(); {
	case errors.Is(err, machine.ErrNoAnswer): // the world must not avoid this host for good
		return nil, unwellError{err}
	case err != nil:
		return nil, noUserError{err}
	case own == int(u.Uid):
		return nil, nil
	case own != 0:
		return nil, noUserError{fmt.Errorf("the agent runs neither as root nor as %s", u.Name)}
	}
	return u, nil
}

// ofRun returns the account with which a program was started; nil means that of the agent.
func (all *users) ofRun(rank *client.Rank) *machine.User {
	if all.state.Shared(rank.Number) == "" { // only the runs of other users have a shared directory
		return nil
	}
	switch u := all.state.UserOf(rank.Number); {
	case u != nil && u.Uid != 0:
		return u
	case all.fallback != nil && rank.Order.GetUnixUser() == "": // an older agent has started it
		return all.fallback
	}
	// The account is unknown. The agent must not touch the files of the run as root.
	nobody := syscall.Credential{Uid: machine.NobodyID, Gid: machine.NobodyID}
	return &machine.User{Name: "nobody", Home: "/", Credential: nobody}
}
