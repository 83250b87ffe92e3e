// Package puller unpacks one image into one directory, in a child process without root's rights.
//
// The child is the agent's own binary under the name muster-pull. It enters the directory with the
// agent's rights, and then becomes the job's user. The user's other processes can reach neither the
// directory, whose parent is closed to them, nor the child. For a job of root, the child opens the
// source and becomes nobody, and the agent takes over the finished tree.
//
// The result suits the lower directory of an overlay. All files belong to the user, who can read
// them. It has no set-id bits, extended attributes or devices. Pull does not sync it.
//
// pull.go runs in the agent, and has the messages between both sides. The other files run in the
// child; the agent only shares helpers such as walk.
//
//	child.go      the child's main, and its identity
//	meter.go      progress, limits and reservations
//	source.go     registries and archives
//	blobs.go      the layers and manifests that stay for the next pull
//	directory.go  OCI layouts and root file systems
//	tree.go       the rules of layers
//	disk.go       writing and walking files
//	squashfs.go   .sqsh and .sif
//	settings.go   the variables and entry points of enroot and Apptainer
package puller
