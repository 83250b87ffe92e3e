package fsm_test

import (
	"crypto/sha256"

	musterv1 "muster/proto/muster/v1"
)

// anyArchive returns one of a few archives. Together they exceed a small upload-space.
func (g *generator) anyArchive() *musterv1.Archive {
	n := g.rng.Uint64N(3)
	hash := sha256.Sum256([]byte{byte(n)})
	return &musterv1.Archive{Hash: hash[:], Bytes: (n + 1) << 10, UnpackedBytes: (n + 1) << 12}
}

func (g *generator) keepArchive() *musterv1.Command {
	return commandOf(nil, &musterv1.KeepArchive{Archive: g.anyArchive()})
}

// askForUpload sometimes gives a world an archive, which may be unknown.
func (g *generator) askForUpload(spec *musterv1.WorldSpec) {
	if g.rng.IntN(8) == 0 {
		spec.Upload = &musterv1.Upload{Hash: g.anyArchive().Hash}
	}
}
