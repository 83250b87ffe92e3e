package storage

import (
	"cmp"
	"errors"
)

// Peek returns the identity in a data directory, which is zero for a new one, and reports whether a
// process uses the directory. It makes those checks of Open that need no write.
func Peek(dir, name string, kind LogKind) (id Identity, inUse bool, err error) {
	if id, err = loadIdentity(dir, name); err != nil || id.Name == "" || id.Repair.Moving {
		return id, false, err
	}
	_, err = inspect(dir, id, kind)
	if errors.Is(err, errHeld) {
		return id, true, nil
	}
	return id, false, cmp.Or(checkExchange(dir), err)
}
