package launch

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// Each node resolves the image to a digest, and pulls it with its own registry login. The world
// stores the digest, so the cluster refuses a node with a different digest. The world does not
// store the login, which may differ between nodes.

// withoutLogin returns a program without the login for the registry of its image.
func withoutLogin(exec *musterv1.Exec) *musterv1.Exec {
	if exec.GetImage() == nil {
		return exec
	}
	exec = proto.CloneOf(exec)
	exec.Secrets = slices.DeleteFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool {
		return v.Name == environ.ImageCredentials
	})
	return exec
}

// checkDigest returns an error if this node and the world have different digests for one image.
func (j *job) checkDigest(ctx context.Context) error {
	own := j.spec.GetExec().GetImage()
	if own == nil {
		return nil
	}
	world, _ := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true}) // On failure, the caller reports its own error.
	stored := world.GetSpec().GetExec().GetImage()
	if stored.GetName() != own.Name || stored.GetDigest() == own.Digest {
		return nil
	}
	remedy := fmt.Sprintf("its tag now points to a different image; pass --image %s@%s on all nodes", own.Name, stored.Digest)
	if own.Name[0] == '/' { // The image is a local file.
		remedy = "use the same file on all nodes, either on a shared file system or copied with 'cp -a'"
	}
	return fmt.Errorf("image %s differs from the image that the job started with: %s", own.Name, remedy)
}
