package container

import "muster/cmd/internal/child/keeper"

// UpperDir is the subdirectory of Config.Dir that receives the files that programs write. A new
// container may reuse the UpperDir of an earlier container of the same image.
const UpperDir = "upper"

// Config describes a container to Start.
type Config struct {
	Plan Plan
	// Image is the directory of the unpacked image, whose files belong to the user. Dir holds the
	// overlay's writable directories. The user needs no access to either path.
	Image, Dir string
	// Holder describes the holder's process. The caller sets User, Group, Dir and Keep.
	Holder keeper.Spec
	Mark   string // a NAME=value that identifies the holder, since no other program has it
}
