package machine

import (
	"cmp"
	"context"
	"fmt"
	"os/user"
	"strconv"
	"strings"
)

// AccountOfID is an Accounts.LookUp for the callers of a socket. It finds the account of a person
// by its id, with GroupNames. Unlike the user of a job, an id that is gone is refused at once.
func AccountOfID(ctx context.Context, uid string) (*User, error) {
	name, err := nameOfID(ctx, uid)
	if err != nil {
		return nil, err
	}
	u, outage := lookUpAccount(ctx, name)
	if u == nil {
		return nil, outage
	}
	if strconv.FormatUint(uint64(u.Uid), 10) != uid {
		return nil, fmt.Errorf("the name %s belongs to both user id %s and user id %d", name, uid, u.Uid)
	}
	u.GroupNames, err = groupNames(ctx, append([]uint32{u.Gid}, u.Groups...))
	return u, cmp.Or(outage, err)
}

func nameOfID(ctx context.Context, uid string) (string, error) {
	if local, err := user.LookupId(uid); err == nil {
		return local.Username, nil
	}
	ctx, cancel := context.WithTimeout(ctx, accountTimeout)
	defer cancel()
	entry, err := queryAccounts(ctx, "getent", "passwd", "--", uid)
	if findsNoEntry(err) {
		return "", fmt.Errorf("this machine has no account with the user id %s", uid)
	}
	if err != nil {
		return "", fmt.Errorf("look up user id %s: %w (getent: %w)", uid, ErrNoAnswer, cmp.Or(ctx.Err(), err))
	}
	name, _, _ := strings.Cut(entry, ":")
	return name, nil
}

// groupNames returns the names of those groups that have one. With ErrNoAnswer, some are missing.
func groupNames(ctx context.Context, ids []uint32) ([]string, error) {
	var found firstFields
	var remote []string
	seen := map[uint32]bool{}
	for _, id := range ids {
		if seen[id] {
			continue
		}
		seen[id] = true
		gid := strconv.FormatUint(uint64(id), 10)
		if local, err := user.LookupGroupId(gid); err == nil {
			found.names = append(found.names, local.Name)
		} else {
			remote = append(remote, gid)
		}
	}
	if len(remote) == 0 {
		return found.names, nil
	}
	ctx, cancel := context.WithTimeout(ctx, accountTimeout)
	defer cancel()
	err := runQuery(ctx, &found, "getent", append([]string{"group", "--"}, remote...)...)
	if err != nil && !findsNoEntry(err) {
		return found.names, fmt.Errorf("look up the names of groups: %w (getent: %w)", ErrNoAnswer, cmp.Or(ctx.Err(), err))
	}
	return found.names, nil
}

// firstFields keeps what precedes the first colon of each line. The rest lists a group's members,
// which can be megabytes at a university.
type firstFields struct {
	names    []string
	name     []byte
	isInRest bool
}

func (f *firstFields) Write(p []byte) (int, error) {
	for _, b := range p {
		switch {
		case b == '\n':
			f.name, f.isInRest = nil, false
		case f.isInRest:
		case b == ':':
			f.names = append(f.names, string(f.name))
			f.isInRest = true
		default:
			f.name = append(f.name, b)
		}
	}
	return len(p), nil
}
