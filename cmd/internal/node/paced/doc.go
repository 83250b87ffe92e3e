// Package paced handles large files so that the Raft log on the same disk does not wait for them.
package paced

// PieceBytes is how much is written or freed between two syncs. A sync of the log may have to wait
// for all unwritten data of its file system.
const PieceBytes = 256 << 10
