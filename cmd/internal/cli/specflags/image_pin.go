package specflags

import (
	"context"
	"fmt"
	"strings"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/environ"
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
			if cluster != nil && pinned.LoginExpires() { // without a cluster, no queue delays the pull
				c.Warn(ExpiryWarning(described.Name))
			}
			byName[described.Name] = pinned
		}
		byName[described.Name].Apply(spec.Exec)
	}
	return nil
}

// ExpiryWarning is the warning for an image whose login will not last.
func ExpiryWarning(name string) string {
	return fmt.Sprintf("your login for %.200q seems to be a credential helper's token, which may expire within hours; "+
		"after that, hosts can pull the image only if it is public, so use long-lived credentials for a long job", name)
}

// FreshLogins returns the user's present logins for the images of a world or job that is to run
// again. It omits those that it cannot get, since the stored ones may still serve.
func FreshLogins(ctx context.Context, c *base.Globals, cluster *client.Cluster, name string) (logins []*musterv1.ImageLogin) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout/2) // leaves time for the request itself
	defer cancel()
	isSeen := map[string]bool{"": true}
	for _, spec := range storedSpecs(ctx, cluster, name) {
		stored := spec.GetExec().GetImage()
		if isSeen[stored.GetName()] || image.IsPath(stored.Name) {
			continue
		}
		isSeen[stored.Name] = true
		tag, _, _ := strings.Cut(stored.Name, "@")
		pinned, err := pinImage(ctx, c, cluster, tag+"@"+stored.Digest) // with a digest, it asks no registry
		if err != nil {
			c.Warn(fmt.Sprintf("the job keeps its earlier registry login: %v", err))
		} else if pinned.Credentials != nil {
			credentials := &musterv1.SecretVariable{Name: environ.ImageCredentials, Value: pinned.Credentials}
			logins = append(logins, &musterv1.ImageLogin{Image: stored.Name, Credentials: credentials})
		}
	}
	return logins
}

// storedSpecs returns the specs of the last world with a name, and of the roles of such a job. It
// ignores errors, which the request to run them again meets too.
func storedSpecs(ctx context.Context, cluster *client.Cluster, name string) (specs []*musterv1.WorldSpec) {
	view, _ := cluster.ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true})
	var latest *musterv1.WorldView
	for _, world := range view.GetWorlds() {
		if world.Generation > latest.GetGeneration() {
			latest = world
		}
	}
	specs = append(specs, latest.GetSpec())
	jobs, _ := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: name})
	for _, job := range jobs.GetJobs() {
		for _, role := range job.GetSpec().GetRoles() {
			specs = append(specs, role.GetWorld())
		}
	}
	return specs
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
			"secure the cluster, or save the image to a file that the hosts can read", name)
	}
	pinned.Credentials = nil
	return pinned, nil
}
