package container

import "muster/cmd/internal/child/keeper"

// UpperDir in Config.Dir has the files that programs have written. It may be that of an earlier
// container of the same image.
const UpperDir = "upper"

// Config describes a container to Start.
type Config struct {
	Plan Plan
	// Image has the files of the image, which belong to the user. Dir gets those that programs write.
	// The user need not be able to reach either.
	Image, Dir string
	// Holder has the User, Group, Dir and Keep of the holder. Mark is as in keeper.Starter.Start.
	Holder keeper.Spec
	Mark   string
}
