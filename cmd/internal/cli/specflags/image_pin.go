package specflags

import (
	"context"
	"fmt"
	"strings"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/image"
)

// unpinned stands for the digest of an image until PinImages has found it. It has the form of a
// digest, so that all other checks of a request can come first, and need no network.
var unpinned = "sha256:" + strings.Repeat("0", 64)

// PinImages adds the digests of their images to specs, and the user's logins for the registries. It
// looks each name up once, so the roles of a job agree even if a tag moves.
//
// cluster is the cluster that will get the specs, or nil. An open cluster gets no logins, since
// they would travel without TLS.
func PinImages(ctx context.Context, c *base.Globals, cluster *client.Cluster, specs ...*musterv1.WorldSpec) error {
	byName := map[string]image.Pinned{}
	for _, spec := range specs {
		described := spec.GetExec().GetImage()
		if described.GetDigest() != unpinned {
			continue
		}
		if _, ok := byName[described.Name]; !ok {
			pinned, err := pinImage(ctx, c, cluster, described.Name)
			if err != nil {
				return err
			}
			byName[described.Name] = pinned
		}
		byName[described.Name].Apply(spec.Exec)
	}
	return nil
}

// pinImage finds the digest and the login for one image. It drops the login for an open cluster.
func pinImage(ctx context.Context, c *base.Globals, cluster *client.Cluster, name string) (image.Pinned, error) {
	pinned, err := image.Pin(ctx, name)
	if err != nil || pinned.Credentials == nil || cluster == nil {
		return pinned, err
	}
	if isOpen, err := c.IsOpen(ctx, cluster); err != nil || !isOpen {
		return pinned, err
	}
	if pinned.NeedsCredentials {
		return pinned, fmt.Errorf("image %.200q needs your login, which an open cluster cannot encrypt; "+
			"secure the cluster, or save the image to a file that the hosts have", name)
	}
	pinned.Credentials = nil
	return pinned, nil
}
