package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A program runs as the Unix user of its world, else as the agent's --user, else as the agent.

// noUserError says why this host cannot run programs as a Unix user. It is a client.ErrNoUser.
type noUserError struct{ error }

func (noUserError) Is(target error) bool { return target == client.ErrNoUser }

// runsAsRoot reports whether a program without a Unix user would.
func (a *Agent) runsAsRoot() bool {
	return a.cfg.User == nil && a.cfg.State.local() != nil && os.Geteuid() == 0
}

// userFeatures returns the features that depend on how the agent was started.
func (a *Agent) userFeatures() (features []string) {
	canChangeUser := a.cfg.State.path != "" || os.Geteuid() != 0 // see Config.User
	if a.cfg.OwnUser || a.cfg.State.local() != nil && canChangeUser {
		features = append(features, "unix-users") // it knows SpawnOrder.UnixUser
	}
	if !a.runsAsRoot() {
		features = append(features, "unprivileged")
	}
	return features
}

// checkUser refreshes the account of an order. It may wait for a directory service, so it runs
// beside the starts of other ranks.
func (a *Agent) checkUser(ctx context.Context, rank *client.Rank) error {
	name := rank.Order.GetUnixUser()
	if name == "" || a.cfg.OwnUser {
		return nil
	}
	_, err := asAgent(a.accounts.refresh(ctx, name))
	if errors.Is(err, client.ErrUnwell) && ctx.Err() == nil {
		return a.blameHost(rank, err)
	}
	if err != nil && ctx.Err() == nil {
		a.logOf(rank).Warn("rank cannot run as its Unix user", "error", err)
	}
	return err
}

// userOf returns the account of the program of an order; nil means that of the agent. It does not
// block after checkUser has accepted the order.
func (a *Agent) userOf(order *musterv1.SpawnOrder) (*User, error) {
	name := order.GetUnixUser()
	switch {
	case name == "" && order.GetUnprivileged() && a.runsAsRoot():
		return nil, errors.New("its owner has no Unix user, and this agent would run it as root; start the agent with --user")
	case name == "" || a.cfg.OwnUser:
		return a.cfg.User, nil
	}
	if u := a.accounts.known(name); u != nil {
		return asAgent(u, nil)
	}
	return asAgent(a.accounts.refresh(context.Background(), name))
}

// asAgent returns the result of a lookup as this agent can use it: nil if it is that user itself.
func asAgent(u *User, err error) (*User, error) {
	switch own := os.Geteuid(); {
	case errors.Is(err, errNoAnswer): // the world must not avoid this host for good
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

// userFile in the directory of a rank has the account of its program. The next agent may have
// another --user, and the account may have changed or gone.
const userFile = "user"

func (d *StateDir) keepUser(order uint64, u *User) error {
	text, err := json.Marshal(u)
	if err != nil {
		return err
	}
	return d.machine.WriteFile(filepath.Join(d.rankDir(order), userFile), text, Unsynced)
}

// userOfRun returns the account with which a program was started; nil means that of the agent.
func (a *Agent) userOfRun(rank *client.Rank) *User {
	d := a.cfg.State
	if d.shared(rank.Number) == "" {
		return nil
	}
	u := &User{}
	text, err := d.machine.ReadFile(filepath.Join(d.rankDir(rank.Number), userFile))
	switch {
	case err == nil && json.Unmarshal(text, u) == nil && u.Uid != 0:
		return u
	case a.cfg.User != nil && rank.Order.GetUnixUser() == "": // an older agent has started it
		return a.cfg.User
	}
	return &User{Name: "nobody", Home: "/", Credential: syscall.Credential{Uid: nobody, Gid: nobody}} // never root
}

// withUserFeatures adds userFeatures to an offer of withFeatures.
func (a *Agent) withUserFeatures(offer *musterv1.HostSpec) *musterv1.HostSpec {
	offer.Features = slices.Sorted(slices.Values(slices.Concat(offer.Features, a.userFeatures())))
	return offer
}
