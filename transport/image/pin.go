package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
	"muster/transport/input"
)

// lookupTimeout bounds the work of Pin with a registry and a credential helper.
const lookupTimeout = 30 * time.Second

// A person waits for a look-up, so it bears only with a registry that is briefly busy.
const maxLookupRetries, maxLookupPause = 3, 5 * time.Second

// Pinned is an image whose content cannot change unnoticed.
type Pinned struct {
	Image *musterv1.Image
	// Credentials is the submitter's login for the registry of the image, or nil.
	Credentials []byte
	// NeedsCredentials is set if the look-up succeeded only with the login. A name with a digest
	// has no look-up.
	NeedsCredentials bool
}

// Pin resolves a tag to a digest, with the login that Docker, Podman, Apptainer or enroot has for
// the registry. If the name has a digest, Pin contacts no registry. It also accepts docker://NAME
// and REGISTRY#REPOSITORY:TAG.
//
// If the name is a path, Pin makes it absolute and takes its Fingerprint.
func Pin(ctx context.Context, name string) (pinned Pinned, err error) {
	if IsPath(name) {
		pinned, err = pinPath(ctx, name)
	} else {
		pinned, err = pinReference(ctx, name)
	}
	if err != nil {
		return Pinned{}, fmt.Errorf("image %q: %w", name, err)
	}
	return pinned, nil
}

// Apply sets the image of a program and its credentials. The program keeps its mounts.
func (p Pinned) Apply(exec *musterv1.Exec) {
	exec.Image = &musterv1.Image{
		Name: p.Image.GetName(), Digest: p.Image.GetDigest(), Mounts: exec.Image.GetMounts(), Writable: exec.Image.GetWritable(),
	}
	exec.Secrets = slices.DeleteFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool {
		return v.Name == environ.ImageCredentials
	})
	if len(p.Credentials) == 0 {
		return
	}
	exec.Secrets = append(exec.Secrets, &musterv1.SecretVariable{Name: environ.ImageCredentials, Value: p.Credentials})
	slices.SortStableFunc(exec.Secrets, func(a, b *musterv1.SecretVariable) int {
		return strings.Compare(a.Name, b.Name)
	})
}

// ParseMount parses SOURCE[:TARGET][:ro|rw]. It makes a relative SOURCE absolute.
func ParseMount(text string) (*musterv1.Mount, error) {
	mount := &musterv1.Mount{}
	parts := strings.Split(text, ":")
	if last := parts[len(parts)-1]; len(parts) > 1 && (last == "ro" || last == "rw") {
		mount.ReadOnly = last == "ro"
		parts = parts[:len(parts)-1]
	}
	if len(parts) > 2 || parts[0] == "" {
		return nil, fmt.Errorf("%q is not a mount; write SOURCE[:TARGET][:ro]", text)
	}
	if len(parts) == 2 {
		mount.Target = path.Clean(parts[1])
		if !path.IsAbs(mount.Target) {
			return nil, fmt.Errorf("the target of the mount %q is not an absolute path; begin it with /", text)
		}
	}
	source, err := input.Abs(input.ExpandHome(parts[0]))
	if err != nil {
		return nil, err
	}
	mount.Source = source
	return mount, nil
}

// IsPath reports whether Pin takes a name for a file or a directory. Such a name begins with "/",
// "." or "~", or ends like an archive.
func IsPath(text string) bool {
	extensions := []string{".sqsh", ".squashfs", ".sif", ".tar", ".tgz", ".gz", ".zst"}
	endsLikeArchive := slices.Contains(extensions, path.Ext(text)) && !strings.ContainsAny(text, ":#")
	return endsLikeArchive || strings.IndexAny(text, "/.~") == 0
}

// standardName rewrites the spellings of Apptainer and enroot.
func standardName(text string) string {
	text = strings.TrimPrefix(text, "docker://")
	registry, repository, isEnroots := strings.Cut(text, "#")
	if !isEnroots {
		return text
	}
	// Enroot selects a login with USER@. Docker has only one login for each registry.
	registry = registry[strings.LastIndex(registry, "@")+1:]
	if !strings.ContainsAny(registry, ".:") {
		registry += ":443" // a bare word would mean an account at Docker Hub
	}
	return registry + "/" + repository
}

func parseReference(text string) (name.Reference, error) {
	reference, err := name.ParseReference(text)
	isURLOrPath := strings.Contains(text, "//") || strings.Contains(text, ":/") || path.IsAbs(text)
	hasOtherHash := strings.Contains(text, "@") && !strings.Contains(text, "@sha256:")
	if err != nil || isURLOrPath || hasOtherHash {
		return nil, errors.New("the name is invalid; write [REGISTRY/]REPOSITORY[:TAG][@sha256:DIGEST] " +
			"with the repository in lower case, or a path that begins with / or ./")
	}
	return reference, nil
}

func pinReference(ctx context.Context, text string) (Pinned, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	pinned := Pinned{Image: &musterv1.Image{Name: standardName(text)}}
	err := pinned.resolve(ctx)
	if err == nil {
		return pinned, nil
	}
	if _, statErr := os.Stat(text); statErr == nil {
		return Pinned{}, fmt.Errorf("%w; for the path with this name, write ./%s", err, text)
	}
	if errors.Is(err, ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		return Pinned{}, fmt.Errorf("%w; if only the hosts reach the registry, add the digest: NAME@sha256:DIGEST", err)
	}
	return Pinned{}, err
}

// resolve fills in the digest and the credentials. A public image works despite a faulty login.
// It keeps a valid login, since registries throttle anonymous pulls.
func (p *Pinned) resolve(ctx context.Context) error {
	reference, err := parseReference(p.Image.Name)
	if err != nil {
		return err
	}
	credentials, loginErr := findLogin(ctx, reference.Context())
	if digest, hasDigest := reference.(name.Digest); hasDigest {
		p.Image.Digest, p.Credentials = digest.DigestStr(), credentials
		return loginErr
	}
	if loginErr != nil && ctx.Err() != nil {
		return loginErr
	}
	publicDigest, publicErr := lookUp(ctx, Pinned{Image: p.Image})
	if credentials != nil {
		p.Image.Digest, loginErr = lookUp(ctx, Pinned{Image: p.Image, Credentials: credentials})
		if loginErr == nil {
			p.Credentials, p.NeedsCredentials = credentials, publicErr != nil
			return nil
		}
	}
	if publicErr != nil && loginErr != nil {
		return loginErr
	}
	p.Image.Digest = publicDigest
	return publicErr
}

// lookUp returns the digest of a tag, if Linux can run its image.
func lookUp(ctx context.Context, p Pinned) (string, error) {
	repository, err := NewRepository(p)
	if err != nil {
		return "", err
	}
	defer repository.Close()
	retries := 0
	repository.Retry = func(cause error, pause time.Duration) bool {
		retries++
		_, isUnreachable := errors.AsType[networkError](cause) // mostly a mistake in the name
		return !isUnreachable && retries <= maxLookupRetries && pause <= maxLookupPause
	}
	tagged := &download{ctx: ctx, from: repository, path: "manifests/" + repository.reference.Identifier()}
	var top manifest
	digest, err := readJSON(tagged, maxManifestBytes, &top)
	if err != nil {
		return "", err
	}
	return digest.String(), repository.store(ctx).checkLinux(top)
}
