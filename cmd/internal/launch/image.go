package launch

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// Each node pins the image of its own command line, and pulls it with its own login. The world has
// the digest, so the cluster refuses a node that has found another one. The world lacks the login,
// which may differ between nodes.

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

// checkDigest returns an error if the world has the image of this node with another digest.
func (j *job) checkDigest(ctx context.Context) error {
	own := j.spec.GetExec().GetImage()
	if own == nil {
		return nil
	}
	world, _ := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true}) // the caller has another error
	first := world.GetSpec().GetExec().GetImage()
	if first.GetName() != own.Name || first.GetDigest() == own.Digest {
		return nil
	}
	remedy := fmt.Sprintf("its tag has moved; give --image %s@%s on all nodes", own.Name, first.Digest)
	if own.Name[0] == '/' {
		remedy = "give all nodes the same file, on a shared file system or copied with 'cp -a'"
	}
	return fmt.Errorf("image %s differs from the one with which the job began: %s", own.Name, remedy)
}
